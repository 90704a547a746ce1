# Compares Drover's etcd port with etcd 3.5, at default settings. The same load generator drives three fresh nodes of
# each, in alternating order. Prints the medians and ranges over the rounds, and those of each round's ratio.
#
#   ROUNDS=3            fresh clusters per system
#   SECONDS_EACH=5      duration of each measurement; writes run three times as long, and leases six times
#   ROWS="get page first-page update watch fan-out put hot-put leases memory"    a selection; they run in this order
#   KEYS=30000          memory is measured with these, and with ten times as many
#   CLIENTS=64   VALUE_BYTES=4000   WATCHERS=1000   LEASES=10000   GROUPS_OF_DROVER=3
#   WATCH_RATE=500      puts per second while each watcher has its own key; with one key for all, it is 10

# shellcheck shell=bash

ALL_ROWS="get page first-page update watch fan-out put hot-put leases memory"
ROWS="${ROWS:-$ALL_ROWS}"
ROUNDS="${ROUNDS:-3}"
SECONDS_EACH="${SECONDS_EACH:-5}"
KEYS="${KEYS:-30000}"
CLIENTS="${CLIENTS:-64}"
VALUE_BYTES="${VALUE_BYTES:-4000}"
WATCHERS="${WATCHERS:-1000}"
WATCH_RATE="${WATCH_RATE:-500}"
LEASES="${LEASES:-10000}"
PEER=etcd
source "$ROOT/scripts/benchmarks/ports.sh"

generate() {
    "$BIN/drover-etcd-bench" --endpoints "$PORT_NODES" --value-bytes "$VALUE_BYTES" "$@"
}

# Starts a cluster on etcd's ports, and writes $KEYS keys. Drover's groups divide the first SPREAD keys evenly.
#   start_filled SYSTEM SPREAD
start_filled() {
    if [[ "$1" == etcd ]]; then
        start_etcd 3
    else
        SERVE=etcd start_drover "$DROVER" drover "$GROUPS_OF_DROVER" "$KEYS"
    fi
    eventually generate fill --keys 1
    [[ "$1" == etcd ]] || divide_keyspace etcd "$2"
    generate fill --keys "$KEYS" --clients 8 >/dev/null
}

# Appends each figure of a row to $RESULTS/SYSTEM-ROW.FIGURE.
#   measure_row SYSTEM ROW
measure_row() {
    local workload=("$2") keys="$KEYS" clients="$CLIENTS" seconds="$SECONDS_EACH"
    case "$2" in
        page | first-page) clients=3 ;;
        # A short run would depend on whether a memtable flush falls into it.
        put | hot-put | update) seconds=$((3 * SECONDS_EACH)) ;;
        watch) workload=(watch --rate "$WATCH_RATE") keys="$WATCHERS" ;;
        fan-out) workload=(watch --rate 10 --watchers "$WATCHERS") keys=1 ;;
        leases) keys="$LEASES" seconds=$((6 * SECONDS_EACH)) ;;
    esac
    record "$1-$2" generate "${workload[@]}" --keys "$keys" --clients "$clients" --seconds "$seconds"
}

measure_requests() {
    local row
    start_filled "$1" "$KEYS"
    generate get --keys "$KEYS" --clients "$CLIENTS" --seconds "$(warm_seconds)" >/dev/null
    for row in ${ALL_ROWS% memory}; do
        ! has_row "$row" || measure_row "$1" "$row"
    done
    remove_nodes
}

# Prints the resident memory of the largest node, after reads of this many keys.
resident_mib() {
    local pid
    generate get --keys "$1" --clients "$CLIENTS" --seconds "$SECONDS_EACH" >/dev/null || return
    for pid in "${PIDS[@]}"; do
        awk '/^VmRSS/ { print $2 / 1024 }' "/proc/$pid/status"
    done | sort -g | tail -n 1
}

measure_memory() {
    local small large
    start_filled "$1" $((10 * KEYS))
    small="$(resident_mib "$KEYS")"
    generate fill --filled "$KEYS" --keys $((10 * KEYS)) --clients 8 >/dev/null
    large="$(resident_mib $((10 * KEYS)))"
    say "$1, memory: $small MiB, then $large MiB"
    echo "$small" >>"$RESULTS/$1-memory.small"
    echo "$large" >>"$RESULTS/$1-memory.large"
    ratio "$large" "$small" >>"$RESULTS/$1-memory.growth"
    remove_nodes
}

check_rows
scripts/setup --etcd
require_programs drover-etcd-bench
for ((round = 1; round <= ROUNDS; round++)); do
    [[ "$ROWS" == memory ]] || in_turn "$round" measure_requests etcd drover
    [[ "$ROWS" != *memory* ]] || in_turn "$round" measure_memory etcd drover
done

print_header "$(etcd --version | sed -n 1p); values of $VALUE_BYTES bytes"
print_rate put "Puts of new keys"
print_rate hot-put "Puts of one key"
print_rate update "Compare-and-puts"
print_rate get "Linearizable gets"
print_rate page "Pages of 500 in whole lists of $KEYS keys"
print_rate first-page "First pages of such lists"
print_row watch.p99_ms 1 "Put to event, $WATCHERS watchers of one key each: p99, ms"
print_row fan-out.p99_ms 1 "Put to event, $WATCHERS watchers of the same key: p99, ms"
print_row leases.lost 0 "Leases lost of $LEASES"
print_row leases.per_second 0 "– keep-alives per second"
print_row memory.small 0 "Resident MiB of the largest node, $KEYS keys"
print_row memory.large 0 "– $((10 * KEYS)) keys"
print_row memory.growth 2 "– growth factor"
check_failures
