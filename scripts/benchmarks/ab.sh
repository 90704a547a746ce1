# Compares two builds of Drover. Each runs in turn on three fresh nodes, over loopback and on the same disk, driven by
# `drover bench` from the second build. Prints a Markdown table of throughput and of the nodes' CPU time per request,
# which is less noisy.
#
#   ROUNDS=8          pairs of runs; the order alternates, so that drift affects both builds
#   SECONDS_EACH=8    duration of each run
#   CLIENTS=64   MIX=put   KEYS=100000   VALUE_BYTES=256   IDEMPOTENCY=on   GROUPS_OF_DROVER=3
#   STATISTICS=1      measure the cost of statistics: BEFORE has them disabled, and the planner polls those of AFTER
#   LOCK=             file to lock during each pair, to coordinate with other users of the machine

# shellcheck shell=bash

ROUNDS="${ROUNDS:-8}"
SECONDS_EACH="${SECONDS_EACH:-8}"
CLIENTS="${CLIENTS:-64}"
MIX="${MIX:-put}"
KEYS="${KEYS:-100000}"
VALUE_BYTES="${VALUE_BYTES:-256}"
IDEMPOTENCY="${IDEMPOTENCY:-on}"
LOCK="${LOCK:-}"

bench() {
    "$DROVER" --json bench --clients "$CLIENTS" --mix "$MIX" --keys "$KEYS" \
        --value-bytes "$VALUE_BYTES" --idempotency-keys "$IDEMPOTENCY" "$@"
}

# Measures one build on a fresh cluster and writes $WORK/NAME-ROUND.json.
run() {
    local name="$1" from
    if [[ -n "${STATISTICS:-}" && "$name" == before ]]; then
        local -x DROVER_STATISTICS_ENABLED=false
    fi
    start_drover "${BUILDS[$name]}" "$name" "$GROUPS_OF_DROVER" "$KEYS"
    eventually "$DROVER" --timeout 2s bench --clients 1 --keys 1 --seconds 1 --warm-up 1ms \
        --idempotency-keys off
    bench --seconds 1 --warm-up 1ms >/dev/null
    if [[ -n "${STATISTICS:-}" && "$name" == after ]]; then
        "$DROVER" balance set mode repair >/dev/null
    fi
    from="$(cpu_ms "${PIDS[@]}")"
    bench --seconds "$SECONDS_EACH" --warm-up 1ms --no-prefill >"$WORK/$name-$round.json"
    awk -v ms="$(($(cpu_ms "${PIDS[@]}") - from))" -v seconds="$SECONDS_EACH" \
        -v rate="$(last_of per_second "$WORK/$name-$round.json")" \
        'BEGIN { print ms * 1000 / (rate * seconds) }' >"$WORK/$name-$round.us"
    remove_nodes
}

printf '%s pairs of %s s each, three nodes on loopback, %s data groups, %s CPUs, %s clients, %s, %s keys, %s-byte values.\n\n' \
    "$ROUNDS" "$SECONDS_EACH" "$GROUPS_OF_DROVER" "$(nproc)" "$CLIENTS" "$MIX" "$KEYS" "$VALUE_BYTES"
printf '| pair | before /s | p50 ms | p99 ms | CPU µs each | after /s | p50 ms | p99 ms | CPU µs each | after ÷ before |\n'
printf '|---:|---:|---:|---:|---:|---:|---:|---:|---:|---:|\n'
for ((round = 1; round <= ROUNDS; round++)); do
    if [[ -n "$LOCK" ]]; then
        exec {held}>>"$LOCK"
        flock "$held"
    fi
    in_turn "$round" run before after
    if [[ -n "$LOCK" ]]; then
        exec {held}>&-
    fi
    printf '| %d |' "$round"
    for name in before after; do
        file="$WORK/$name-$round.json"
        printf ' %.0f | %.2f | %.2f | %.1f |' "$(last_of per_second "$file")" "$(milliseconds "$(largest_of p50_us "$file")")" \
            "$(milliseconds "$(largest_of p99_us "$file")")" "$(<"$WORK/$name-$round.us")"
    done
    ratio "$(<"$WORK/after-$round.us")" "$(<"$WORK/before-$round.us")" >>"$WORK/ratios-of-time"
    of_pair="$(ratio "$(last_of per_second "$WORK/after-$round.json")" "$(last_of per_second "$WORK/before-$round.json")")"
    echo "$of_pair" >>"$WORK/ratios"
    printf ' %.3f |\n' "$of_pair"
done
printf '\nafter ÷ before, median and range of the pairs: %s\n' "$(spread <"$WORK/ratios")"
printf 'node CPU time per request, after ÷ before: %s\n' "$(spread <"$WORK/ratios-of-time")"
