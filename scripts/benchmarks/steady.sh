# Measures Drover's GET and SET on fresh nodes, and again after a long run of SETs at full rate. Needs 8 GB of disk.
#
#   STEADY_SECONDS=600  duration of that run
#   ROUNDS=3            measurements before it and after it, of SECONDS_EACH=5
#   CLIENTS=50   KEYS=100000   VALUE_BYTES=256   GROUPS_OF_DROVER=3

# shellcheck shell=bash

ROWS="get set"
STEADY_SECONDS="${STEADY_SECONDS:-600}"
ROUNDS="${ROUNDS:-3}"
SECONDS_EACH="${SECONDS_EACH:-5}"
CLIENTS="${CLIENTS:-50}"
KEYS="${KEYS:-100000}"
VALUE_BYTES="${VALUE_BYTES:-256}"
source "$ROOT/scripts/benchmarks/lib/results.sh"

generate() {
    "$BIN/drover-resp-bench" --endpoints "$PORT_NODES" --keys "$KEYS" --clients "$CLIENTS" --value-bytes "$VALUE_BYTES" "$@"
}

measure() {
    local row round
    for row in $ROWS; do
        for ((round = 1; round <= ROUNDS; round++)); do
            record_cpu "$1-$row" generate "$row" --seconds "$SECONDS_EACH"
        done
    done
}

require_space $((2000 + 10 * STEADY_SECONDS))
require_programs drover-resp-bench
SERVE=redis start_drover "$DROVER" drover "$GROUPS_OF_DROVER" "$KEYS"
KEYS=1 eventually generate fill
divide_keyspace redis "$KEYS"
place_leaders
CLIENTS=3 generate fill >/dev/null
generate get --seconds "$(warm_seconds)" >/dev/null
measure fresh
generate set --seconds "$STEADY_SECONDS" >"$WORK/steady.json"
measure later

begin_table steady Measurement "Fresh nodes" "After the run" "÷ fresh"
for row in set get; do
    print_pair {fresh,later}"-$row.per_second" 0 "\`${row^^}\`, per second"
    print_pair {fresh,later}"-$row.node_cpu_us" 0 "– CPU time of all nodes, µs"
done
end_table "Median (range) of $ROUNDS measurements on one cluster with $(with_commas <<<"$KEYS") keys. The run wrote $(jq .count "$WORK/steady.json" | with_commas) values in $STEADY_SECONDS s."
check_failures
