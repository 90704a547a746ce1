# Compares etcd 3.5, Drover with one data group and Drover with three, at default settings. In each round, `drover bench`
# drives three fresh nodes of each, in rotating order. Prints the medians and ranges over the rounds, and those of each
# round's ratios.
#
#   CHART=FILE         also draw the unary rates as an SVG chart
#   ROUNDS=5
#   SECONDS_EACH=2     duration of each measurement; concurrent puts run five times as long, and `bank` twice
#   ROWS="put:1 ..."   MIX:CLIENTS for `drover bench`, hot-MIX:CLIENTS for a single key, or watch:WATCHERS
#   KEYS=100000   VALUE_BYTES=256

# shellcheck shell=bash

ROUNDS="${ROUNDS:-5}"
SECONDS_EACH="${SECONDS_EACH:-2}"
ROWS="${ROWS:-$(echo {get,put}:{1,64} ycsb-{a..f}:64 bank:64 hot-{put,increment}:16 watch:{1,10000})}"
KEYS="${KEYS:-100000}"
VALUE_BYTES="${VALUE_BYTES:-256}"
# etcd, or Drover's number of data groups.
SYSTEMS=(etcd 1 3)
source "$ROOT/scripts/benchmarks/ports.sh"

#   can_run CLIENT ROW
can_run() {
    [[ "$1" == native || ! "$2" =~ ^(bank|txn|hot) ]] && [[ "$1:$2" != unary:watch:* ]]
}

# Appends each figure to $RESULTS/SYSTEM-CLIENT-ROW.FIGURE.
#   measure_row SYSTEM CLIENT ROW OPTIONS...
measure_row() {
    local mix="${3%:*}" count="${3#*:}" seconds="$SECONDS_EACH" keys="$KEYS" options
    case "$3" in
        put:1) ;;
        # A short run would depend on whether a memtable flush falls into it.
        put:*) seconds=$((5 * SECONDS_EACH)) ;;
        bank:*) seconds=$((2 * SECONDS_EACH)) ;;
        hot-*) keys=1 ;;
    esac
    options=(--client "${2/etcd/unary}" --mix "${mix#hot-}" --clients "$count" --keys "$keys" --value-bytes "$VALUE_BYTES"
        --no-prefill --warm-up 300ms)
    [[ "$mix" != watch ]] || options=(watch --watchers "$count")
    record "$1-$2-$3" "$DROVER" --json bench "${options[@]}" --seconds "$seconds" "${@:4}"
}

measure() {
    local row group client clients=(unary native) target=(--target drover --metrics "$DROVER_METRICS")
    if [[ "$1" == etcd ]]; then
        clients=(etcd) target=(--target etcd --endpoints "$PORT_NODES" --metrics "$PORT_NODES")
        start_etcd 3
    else
        start_drover "$DROVER" drover "$1" "$KEYS"
        # As the planner would: one data group beside the oracle, and each other on its own node.
        for ((group = 1; group <= $1 + 1; group++)); do
            eventually drover group transfer-leader "$group" --to $((group > 2 ? group - 1 : 1))
        done
    fi
    eventually "$DROVER" bench "${target[@]}" --keys "$KEYS" --value-bytes "$VALUE_BYTES" --mix get \
        --seconds "$(warm_seconds)" --warm-up 1ms
    for row in $ROWS; do
        for client in "${clients[@]}"; do
            ! can_run "$client" "$row" || measure_row "$1" "$client" "$row" "${target[@]}"
        done
    done
    remove_nodes
}

#   print_rates CLIENT TITLE
print_rates() {
    local row groups etcd
    printf '\n| %s, per second | Clients | etcd | One group | ÷ etcd | Three groups | ÷ etcd |\n' "$2"
    echo "|---|---:|---:|---:|---:|---:|---:|"
    for row in $ROWS; do
        if [[ "$row" == watch:* ]] || ! can_run "$1" "$row"; then continue; fi
        etcd="etcd-etcd-$row.per_second"
        printf '| %s | %s | %s |' "${row%:*}" "${row#*:}" "$(cell "$etcd" 0)"
        for groups in 1 3; do
            printf ' %s | %s |' "$(cell "$groups-$1-$row.per_second" 0)" "$(ratio_cell "$etcd" "$groups-$1-$row.per_second")"
        done
        echo
    done
}

print_ratios() {
    printf '\n| Rust client | Ratio |\n|---|---:|\n'
    echo "| \`bank\`, three groups ÷ one | $(ratio_cell {1,3}-native-bank:64.per_second) |"
    echo "| Increments ÷ puts of one key, one group | $(ratio_cell 1-native-hot-{put,increment}:16.per_second) |"
    echo "| – three groups | $(ratio_cell 3-native-hot-{put,increment}:16.per_second) |"
}

print_costs() {
    local row column p99
    printf '\n| Median p99, ms (CPU of all nodes per request, µs) | Clients | etcd | Unary, one group | – three | Rust client, one group | – three |\n'
    echo "|---|---:|---:|---:|---:|---:|---:|"
    for row in $ROWS; do
        printf '| %s | %s |' "${row%:*}" "${row#*:}"
        for column in etcd-etcd {1,3}-unary {1,3}-native; do
            p99="$(median "$column-$row.p99_us")"
            [[ -z "$p99" ]] || printf ' %.1f (%.0f)' "$(milliseconds "$p99")" "$(median "$column-$row.node_cpu_us")"
            printf ' |'
        done
        echo
    done
}

print_chart() {
    local row column
    for row in $ROWS; do
        can_run unary "$row" || continue
        printf '%s client%s' "${row/:/, }" "$([[ "$row" == *:1 ]] || echo s)"
        for column in etcd-etcd {1,3}-unary; do printf ';%s' "$(median "$column-$row.per_second")"; done
        echo
    done | bar_chart "Unary requests per second" "etcd;Drover, one data group;Drover, three"
}

scripts/setup --etcd
for ((round = 0; round < ROUNDS; round++)); do
    for turn in 0 1 2; do measure "${SYSTEMS[(round + turn) % 3]}"; done
done

print_setup "$(etcd --version | sed -n 1p)"
print_rates unary "Unary"
print_rates native "Rust client"
print_ratios
print_costs
[[ -z "${CHART:-}" ]] || print_chart >"$CHART"
check_failures
