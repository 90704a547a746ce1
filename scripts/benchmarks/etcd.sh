# Compares Drover's etcd port with etcd 3.5, at default settings. The same load generator drives three fresh nodes of
# each, in alternating order. Prints the medians and ranges over the rounds, and those of each round's ratio.
#
#   ROUNDS=3            fresh clusters per system
#   SECONDS_EACH=3      duration of each measurement; writes run three times as long
#   ROWS="get page update watch put"    a selection; they run in this order
#   WATCH_RATE=500      puts per second during watch
#   KEYS=30000   CLIENTS=64   VALUE_BYTES=4000   WATCHERS=1000   GROUPS_OF_DROVER=3

# shellcheck shell=bash

ALL_ROWS="get page update watch put"
ROWS="${ROWS:-$ALL_ROWS}"
ROUNDS="${ROUNDS:-3}"
SECONDS_EACH="${SECONDS_EACH:-3}"
KEYS="${KEYS:-30000}"
CLIENTS="${CLIENTS:-64}"
VALUE_BYTES="${VALUE_BYTES:-4000}"
WATCHERS="${WATCHERS:-1000}"
WATCH_RATE="${WATCH_RATE:-500}"
PEER=etcd
source "$ROOT/scripts/benchmarks/lib/results.sh"

generate() {
    "$BIN/drover-etcd-bench" --endpoints "$PORT_NODES" --value-bytes "$VALUE_BYTES" "$@"
}

start_filled() {
    if [[ "$1" == etcd ]]; then
        start_etcd 3
        eventually generate fill --keys 1
    else
        SERVE=etcd start_drover "$DROVER" drover "$GROUPS_OF_DROVER" "$KEYS"
        eventually generate fill --keys 1
        divide_keyspace etcd "$KEYS"
        place_leaders
    fi
    generate fill --keys "$KEYS" --clients 8 >/dev/null
}

# Appends each figure of a row to $RESULTS/SYSTEM-ROW.FIGURE.
#   measure_row SYSTEM ROW
measure_row() {
    local workload=("$2") keys="$KEYS" clients="$CLIENTS" seconds="$SECONDS_EACH"
    case "$2" in
        page) clients=3 ;;
        # A short run would depend on whether a memtable flush falls into it.
        put | update) seconds=$((3 * SECONDS_EACH)) ;;
        watch) workload=(watch --rate "$WATCH_RATE") keys="$WATCHERS" ;;
    esac
    record "$1-$2" generate "${workload[@]}" --keys "$keys" --clients "$clients" --seconds "$seconds"
}

measure() {
    local row
    start_filled "$1"
    generate get --keys "$KEYS" --clients "$CLIENTS" --seconds "$(warm_seconds)" >/dev/null
    for row in $ALL_ROWS; do
        ! has_row "$row" || measure_row "$1" "$row"
    done
    remove_nodes
}

check_rows
scripts/setup --etcd
require_programs drover-etcd-bench
for ((round = 1; round <= ROUNDS; round++)); do
    in_turn "$round" measure etcd drover
done

begin_table etcd Measurement etcd Drover "÷ etcd"
print_rate put "Puts of new keys"
print_rate update "Compare-and-puts"
print_rate get "Linearizable gets"
print_rate page "Pages of 500 keys in whole lists"
print_row watch.p99_ms 1 "From a put to its event: p99, ms"
end_table "Median (range) of $ROUNDS rounds on fresh clusters with $(with_commas <<<"$KEYS") keys and $(with_commas <<<"$VALUE_BYTES")-byte values, against $(etcd_version)."
check_failures
