# Moves a range back and forth with `drover bench move`, on three fresh nodes in each round. Prints the medians and
# ranges. Fails if a client saw an error or an acknowledged write is missing.
#
#   CLIENTS=1           writers, and as many readers
#   SECONDS_BEFORE=10   duration of the baseline
#   ROUNDS=3   MOVES=5   MEGABYTES=50

# shellcheck shell=bash

ROUNDS="${ROUNDS:-3}"
MOVES="${MOVES:-5}"
MEGABYTES="${MEGABYTES:-50}"
CLIENTS="${CLIENTS:-1}"
SECONDS_BEFORE="${SECONDS_BEFORE:-10}"
source "$ROOT/scripts/benchmarks/lib/results.sh"

for ((round = 1; round <= ROUNDS; round++)); do
    start_drover "$DROVER" drover 2 1
    place_leaders
    eventually query 'all(.nodes[]; .live)' node list
    "$DROVER" --json bench move --keep --megabytes "$MEGABYTES" --moves "$MOVES" --clients "$CLIENTS" \
        --seconds "$SECONDS_BEFORE" >"$WORK/report.json"
    for field in write_{handover,pause}_max_us {write,read}_during_p99_us; do
        keep "$field" "$(jq ".$field" "$WORK/report.json")" 1000
    done
    for field in {write,read}_p99_during_to_before copy_mb_per_second; do
        keep "$field" "$(jq ".$field" "$WORK/report.json")"
    done
    remove_nodes
done

begin_table move Measurement "Median (range)"
print_single write_handover_max_us 0 "Longest write at any fence, ms"
print_single write_pause_max_us 0 "Longest write during the moves, ms"
for kind in write read; do
    print_single "${kind}_during_p99_us" 1 "${kind^} p99 during the moves, ms"
    print_single "${kind}_p99_during_to_before" 2 "– ÷ before"
done
print_single copy_mb_per_second 1 "Copy rate, MB/s"
end_table "$ROUNDS rounds on fresh clusters, each with $MOVES moves of $MEGABYTES MB."
