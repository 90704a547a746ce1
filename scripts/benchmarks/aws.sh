# Compares Drover's AWS port with its own unary gRPC calls, on three fresh nodes in each round. The two sides of a ratio
# run back to back, in alternating order. Prints the medians and ranges over the rounds, and those of each round's ratio.
#
#   ROUNDS=3            fresh clusters
#   SECONDS_EACH=3      duration of each measurement; writes run three times as long
#   ROWS="get query put queue"    a selection; they run in this order
#   KEYS=100000         items in the table; query also reads one with a tenth of them
#   CLIENTS=64   VALUE_BYTES=256   GROUPS_OF_DROVER=3

# shellcheck shell=bash

ALL_ROWS="get query put queue"
ROWS="${ROWS:-$ALL_ROWS}"
ROUNDS="${ROUNDS:-3}"
SECONDS_EACH="${SECONDS_EACH:-3}"
CLIENTS="${CLIENTS:-64}"
KEYS="${KEYS:-100000}"
VALUE_BYTES="${VALUE_BYTES:-256}"
source "$ROOT/scripts/benchmarks/ports.sh"

generate() {
    "$BIN/drover-aws-bench" --endpoints "$PORT_NODES" --value-bytes "$VALUE_BYTES" "$@"
}

unary() {
    drover --json bench --client unary --keys "$KEYS" --value-bytes "$VALUE_BYTES" --warm-up 1ms "$@"
}

# Creates a table that sorts after all others, divides its hashes evenly among the groups, and fills it.
#   fill_table NAME KEYS
fill_table() {
    local n row route tables=(drover --keyspace dynamodb --hex)
    eventually generate fill --name "$1" --keys 1 --clients 3
    row="$("${tables[@]}" kv scan --keys-only --reverse --limit 1)"
    for ((n = 0; n < GROUPS_OF_DROVER && GROUPS_OF_DROVER > 1; n++)); do
        route="$(last_of route <("${tables[@]}" --json route list))"
        # The hash follows the name and 14 bytes: its terminator, the generation and the section.
        eventually "${tables[@]}" route move "$route" --to-group $((n + 2)) --max-pause 10s --wait \
            --from "${row:0:2*(${#1}+14)}$(printf %04x $((65536 * n / GROUPS_OF_DROVER)))"
    done
    generate fill --name "$1" --keys "$2" --clients 12 >/dev/null
    generate get --name "$1" --keys "$2" --seconds "$(warm_seconds)" >/dev/null
}

# Measures one side of $row: `baseline` or `aws`.
measure() {
    local seconds="$SECONDS_EACH" command
    # A short run would depend on whether a memtable flush falls into it.
    [[ "$row" =~ get|query ]] || seconds=$((3 * SECONDS_EACH))
    case "$1:$row" in
        baseline:query) command=(generate query --name small --keys $((KEYS / 10))) ;;
        baseline:queue) command=(generate put --keys "$KEYS") ;;
        baseline:*) command=(unary --mix "$row" --no-prefill) ;;
        *) command=(generate "$row" --keys "$KEYS") ;;
    esac
    record "$1-$row" "${command[@]}" --clients "$CLIENTS" --seconds "$seconds"
}

#   print_ratio ROW LABEL
print_ratio() {
    ! has_row "$1" || print_pair "baseline-${1%:*}.per_second" "aws-$1.per_second" 0 "$2"
}

check_rows
require_programs drover-aws-bench
for ((round = 1; round <= ROUNDS; round++)); do
    SERVE=aws start_drover "$DROVER" drover "$GROUPS_OF_DROVER" "$KEYS"
    unary --mix get --seconds "$(warm_seconds)" >/dev/null
    fill_table bench "$KEYS"
    ! has_row query || fill_table small $((KEYS / 10))
    for row in $ALL_ROWS; do
        ! has_row "$row" || in_turn "$round" measure baseline aws
    done
    remove_nodes
done
if is_complete aws-queue.per_second; then
    awk '{ print $1 / 3 }' "$RESULTS/aws-queue.per_second" >"$RESULTS/aws-queue:messages.per_second"
fi

print_setup "$CLIENTS clients"
printf '\n| Per second | Baseline | Measured | ÷ baseline |\n|---|---:|---:|---:|\n'
print_ratio put "\`PutItem\` against unary puts"
print_ratio get "\`GetItem\` against unary gets"
print_ratio query "\`Query\` of 20 items, in a table of $KEYS against one of $((KEYS / 10))"
print_ratio queue "Sends, receives and deletes on one queue, against \`PutItem\`"
print_ratio queue:messages "– as messages, which take three requests each"
check_failures
