# Compares Drover's Redis port with Valkey. Valkey has two replicas and `appendfsync always`, and each write but BullMQ's
# waits for `WAITAOF 1 1 0`. The same load generator drives aged nodes of each, in alternating order. Prints the medians
# and ranges over the rounds, and those of each round's ratio.
#
#   ROUNDS=3            clusters per system
#   SECONDS_EACH=3      duration of each measurement; SETs and BullMQ run three times as long
#   ROWS="get set pipeline queue bullmq"    a selection; they run in this order
#   CLIENTS=50   KEYS=100000   VALUE_BYTES=256   GROUPS_OF_DROVER=3

# shellcheck shell=bash

ALL_ROWS="get set pipeline queue bullmq"
ROWS="${ROWS:-$ALL_ROWS}"
ROUNDS="${ROUNDS:-3}"
SECONDS_EACH="${SECONDS_EACH:-3}"
CLIENTS="${CLIENTS:-50}"
KEYS="${KEYS:-100000}"
VALUE_BYTES="${VALUE_BYTES:-256}"
PEER=Valkey
source "$ROOT/scripts/benchmarks/lib/results.sh"

generate() {
    "$BIN/drover-resp-bench" --endpoints "$ENDPOINTS" --keys "$KEYS" --clients "$CLIENTS" --value-bytes "$VALUE_BYTES" \
        "${DURABILITY[@]}" "$@"
}

start_aged() {
    if [[ "$1" == Valkey ]]; then
        start_valkey
        # Both replicas must have connected.
        ENDPOINTS="${PORT_NODES%%,*}" DURABILITY=(--wait-aof 2)
        KEYS=1 eventually generate fill
        DURABILITY=(--wait-aof 1)
    else
        SERVE=redis start_drover "$DROVER" drover "$GROUPS_OF_DROVER" "$KEYS"
        ENDPOINTS="$PORT_NODES" DURABILITY=()
        KEYS=1 eventually generate fill
        divide_keyspace redis "$KEYS"
    fi
    age redis "$ENDPOINTS"
    [[ "$1" == Valkey ]] || place_leaders redis
    generate get --seconds "$(warm_seconds)" >/dev/null
}

measure() {
    local row
    start_aged "$1"
    for row in $ALL_ROWS; do
        has_row "$row" || continue
        case "$row" in
            # A short run would depend on whether a memtable flush falls into it.
            set) record "$1-$row" generate set --seconds $((3 * SECONDS_EACH)) ;;
            pipeline) record "$1-$row" generate set --pipeline 16 --seconds "$SECONDS_EACH" ;;
            bullmq) record "$1-$row" node tests/portbench/bullmq.cjs "$ENDPOINTS" "$CLIENTS" $((3 * SECONDS_EACH)) "$VALUE_BYTES" ;;
            *) record "$1-$row" generate "$row" --seconds "$SECONDS_EACH" ;;
        esac
    done
    remove_nodes
}

[[ "$ROWS" != steady ]] || die "run scripts/bench steady instead"
check_rows
scripts/setup --redis
require_programs drover-resp-bench
install_python_client
export NODE_PATH="$REDIS_CLIENTS/bullmq/node_modules"
for ((round = 1; round <= ROUNDS; round++)); do
    in_turn "$round" measure Valkey drover
done

begin_table redis Measurement Valkey Drover "÷ Valkey"
print_rate set "\`SET\`"
print_rate get "\`GET\`"
print_rate pipeline "\`SET\` in pipelines of 16"
print_rate queue "\`LPUSH\` and \`BRPOP\` on one list"
print_rate bullmq "BullMQ jobs"
end_table "Median (range) of $ROUNDS rounds on aged clusters with $(with_commas <<<"$KEYS") keys, $VALUE_BYTES-byte values and $CLIENTS clients, against Valkey $VALKEY_RELEASE."
check_failures
