# Measures Drover's DynamoDB and SQS port, on three fresh nodes in each round. Prints the medians and ranges.
#
#   ROUNDS=3            fresh clusters
#   SECONDS_EACH=3      duration of each measurement; writes run three times as long
#   ROWS="get query put queue"    a selection; they run in this order
#   KEYS=100000         items in the table
#   CLIENTS=64   VALUE_BYTES=256   GROUPS_OF_DROVER=3

# shellcheck shell=bash

ALL_ROWS="get query put queue"
ROWS="${ROWS:-$ALL_ROWS}"
ROUNDS="${ROUNDS:-3}"
SECONDS_EACH="${SECONDS_EACH:-3}"
CLIENTS="${CLIENTS:-64}"
KEYS="${KEYS:-100000}"
VALUE_BYTES="${VALUE_BYTES:-256}"
source "$ROOT/scripts/benchmarks/lib/results.sh"

generate() {
    "$BIN/drover-aws-bench" --endpoints "$PORT_NODES" --keys "$KEYS" --clients "$CLIENTS" --value-bytes "$VALUE_BYTES" "$@"
}

# Creates the table `bench`, divides its hashes evenly among the groups, and fills it.
fill_table() {
    local n row tables=(--keyspace dynamodb --hex)
    KEYS=1 CLIENTS=3 eventually generate fill
    row="$(drover "${tables[@]}" kv scan --keys-only --reverse --limit 1)"
    for ((n = 0; n < GROUPS_OF_DROVER && GROUPS_OF_DROVER > 1; n++)); do
        # The hash follows 19 bytes: the name, its terminator, the generation and the section.
        move_tail $((n + 2)) "${row:0:2*19}$(printf %04x $((65536 * n / GROUPS_OF_DROVER)))" "${tables[@]}"
    done
    CLIENTS=12 generate fill >/dev/null
}

check_rows
require_programs drover-aws-bench
for ((round = 1; round <= ROUNDS; round++)); do
    SERVE=aws start_drover "$DROVER" drover "$GROUPS_OF_DROVER" "$KEYS"
    fill_table
    place_leaders sqs
    generate get --seconds "$(warm_seconds)" >/dev/null
    for row in $ALL_ROWS; do
        # A short run of writes would depend on whether a memtable flush falls into it.
        seconds="$SECONDS_EACH"
        [[ "$row" =~ get|query ]] || seconds=$((3 * SECONDS_EACH))
        ! has_row "$row" || record "$row" generate "$row" --seconds "$seconds"
    done
    remove_nodes
done

begin_table aws Request "Per second"
! has_row put || print_single put.per_second 0 "\`PutItem\`"
! has_row get || print_single get.per_second 0 "\`GetItem\`"
! has_row query || print_single query.per_second 0 "\`Query\` of 20 items"
! has_row queue || print_single queue.per_second 0 "Sends, receives and deletes on one queue"
end_table "Median (range) of $ROUNDS rounds on fresh clusters with $(with_commas <<<"$KEYS") items, $VALUE_BYTES-byte values and $CLIENTS clients."
check_failures
