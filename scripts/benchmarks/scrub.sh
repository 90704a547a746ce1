# Measures the CPU that a node spends on verifying files and comparing replicas while both run at their default pace.
#
# That cost is below the noise of a loaded node. So the benchmark runs each part at full speed on idle nodes, and scales the
# CPU per byte and per span to the default pace, which does not depend on the load. It takes about three minutes.
#
#   ROUNDS=3   SECONDS_EACH=10   KEYS=100000 (of 1,000 bytes)

# shellcheck shell=bash

ROUNDS="${ROUNDS:-3}"
SECONDS_EACH="${SECONDS_EACH:-10}"
KEYS="${KEYS:-100000}"
CORES="$(nproc)"
# The default paces, from docs/internals/design/0045-verification.md. Files are read faster above 169 GiB per node.
BYTES_PER_SECOND=$((4 << 20))
SPANS_PER_DAY=$((25000 * (CORES < 32 ? CORES : 32)))
export DROVER_STORAGE_FLUSH_INTERVAL_MS=2s

metric_of_node_2() {
    curl -fsS --noproxy '*' 127.0.0.1:12502/metrics | awk -v name="$1" '$1 == name { print $2 }'
}

# Prints the time, each node's CPU time, the verified bytes and the data group's log index.
counters() {
    echo "$(date +%s%3N) $(cpu_ms "${PIDS[0]}") $(cpu_ms "${PIDS[1]}") $(cpu_ms "${PIDS[2]}")" \
        "$(metric_of_node_2 drover_disk_verified_bytes_total) $(metric_of_node_2 'drover_replica_applied_index{group="2"}')"
}

# Prints the rise per second of each counter but the time, while a command runs.
rates() {
    local before
    before="$(counters)"
    "$@" >/dev/null || die "$* failed"
    echo "$before $(counters)" | awk '{ for (n = 2; n <= 6; n++) printf "%f ", ($(n + 6) - $n) * 1000 / ($7 - $1) }'
}

# Only node 2 verifies its files, and only its leadership starts comparisons.
exec_node() {
    [[ "$1" != 2 ]] || export DROVER_STORAGE_SCRUB_INTERVAL_MS="$INTERVAL"
    exec "${@:2}"
}

lead() {
    eventually "$DROVER" group transfer-leader "$1" --to "$2"
}

INTERVAL=0
start_drover "$DROVER" loaded 1 "$KEYS"
for ((round = 1; round <= ROUNDS; round++)); do
    rates drover bench --mix put --clients 64 --keys "$KEYS" --seconds "$SECONDS_EACH" >"$WORK/round-$round"
done
remove_nodes

INTERVAL=1s
start_drover "$DROVER" idle 1 "$KEYS"
lead 1 1
lead 2 1
load_rows 0 "$KEYS"
wait_for_compactions
for ((round = 1; round <= ROUNDS; round++)); do
    for leader in 1 2; do
        lead 2 "$leader"
        sleep 1
        rates sleep "$SECONDS_EACH" >>"$WORK/round-$round"
    done
    # Fields 1 to 5 are the rates under load, 6 to 10 with files, and 11 to 15 with digests too. Node 3 is the idle baseline.
    # A span takes two log entries. If every node leads groups, each bears what one leader costs all three.
    awk -v bytes="$BYTES_PER_SECOND" -v spans="$SPANS_PER_DAY" -v cores="$CORES" '$9 <= 0 || $15 <= $10 { exit 1 } {
        per_byte = ($7 - $8) / $9
        per_span = ($11 + $12 + $13 - $6 - $7 - $8 - per_byte * ($14 - $9)) / (($15 - $10) / 2)
        both = per_byte * bytes + per_span * spans / 86400
        loaded = ($1 + $2 + $3) / 3
        print per_byte * 2^30, per_span, both, loaded, 100 * both / loaded, both / cores / 10
    }' "$WORK/round-$round" >>"$WORK/results" || die "nothing was verified or compared: $(tail -n 5 "$NODES/idle-2.log")"
done

printf '%s rounds of %s s, three nodes on %s CPUs (%s), %s keys.\n\n' "$ROUNDS" "$SECONDS_EACH" "$CORES" "$(processor)" "$KEYS"
printf '| CPU | median (range) |\n|---|---:|\n'
column=0
for label in "Files, ms per GiB" "Digests, ms per span on three replicas" "Both at the default pace, ms/s per node" \
    "One of three nodes under puts, ms/s" "Both, % of that node" "Both, % of a node that uses all $CORES CPUs"; do
    column=$((column + 1))
    printf '| %s | %s |\n' "$label" "$(cut -d ' ' -f "$column" "$WORK/results" | DECIMALS=1 spread)"
done
