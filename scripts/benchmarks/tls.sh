# Compares plaintext with TLS and authorization, in about two minutes. Each runs in turn on three fresh nodes over
# loopback. With TLS, `drover bench` is a user whose role grants one prefix. Prints a Markdown table of throughput.
#
#   ROUNDS=4          pairs of runs; the order alternates, so that drift affects both
#   SECONDS_EACH=4    duration of each mix in each run
#   MIXES="put get"   CLIENTS=64   KEYS=10000   VALUE_BYTES=256

# shellcheck shell=bash

ROUNDS="${ROUNDS:-4}"
SECONDS_EACH="${SECONDS_EACH:-4}"
CLIENTS="${CLIENTS:-64}"
KEYS="${KEYS:-10000}"
VALUE_BYTES="${VALUE_BYTES:-256}"
read -r -a mixes <<<"${MIXES:-put get}"

# Measures a fresh cluster and writes $WORK/NAME-MIX.json.
run() {
    local name="$1" group mix user=()
    [[ "$name" != tls ]] || local -x DROVER_CERTS_DIR="$WORK/certs"
    start_drover "$DROVER" "$name" 3 "$KEYS"
    eventually "$DROVER" health
    # Both clusters get the user, so that both are measured at the same cluster version.
    eventually "$DROVER" role create bench --read bench/ --write bench/
    eventually "$DROVER" user create bench --role bench
    [[ "$name" != tls ]] || user=(--user bench)
    eventually "$DROVER" "${user[@]}" kv count --prefix bench/
    # The placement of leaders affects throughput.
    for group in 1 2 3 4; do
        eventually "$DROVER" group transfer-leader "$group" --to $((group % 3 + 1))
    done
    for mix in "${mixes[@]}"; do
        "$DROVER" "${user[@]}" --json bench --clients "$CLIENTS" --mix "$mix" --keys "$KEYS" --value-bytes "$VALUE_BYTES" \
            --seconds "$SECONDS_EACH" --warm-up 500ms >"$WORK/$name-$mix.json"
    done
    remove_nodes
}

cert() {
    "$DROVER" cert "$@" --certs-dir "$WORK/certs" >/dev/null
}
cert ca
cert node 127.0.0.1
cert client root
cert client bench

printf '%s pairs of %s s each, three nodes on loopback, %s CPUs, %s clients, %s keys, %s-byte values.\n\n' \
    "$ROUNDS" "$SECONDS_EACH" "$(nproc)" "$CLIENTS" "$KEYS" "$VALUE_BYTES"
printf '| pair | mix | plaintext /s | TLS /s | TLS ÷ plaintext |\n|---:|---|---:|---:|---:|\n'
for ((round = 1; round <= ROUNDS; round++)); do
    in_turn "$round" run plaintext tls
    for mix in "${mixes[@]}"; do
        plaintext="$(last_of per_second "$WORK/plaintext-$mix.json")"
        tls="$(last_of per_second "$WORK/tls-$mix.json")"
        printf '| %d | %s | %.0f | %.0f | %.3f |\n' "$round" "$mix" "$plaintext" "$tls" \
            "$(ratio "$tls" "$plaintext" | tee -a "$WORK/ratios-$mix")"
    done
done
echo
for mix in "${mixes[@]}"; do
    printf '%s: TLS ÷ plaintext, median and range of the pairs: %s\n' "$mix" "$(spread <"$WORK/ratios-$mix")"
done
