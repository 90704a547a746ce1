# Compares what two builds pay for the distance between nodes. For each delay, they run in turn on three fresh nodes.
# Node 1 has the oracle and leads the data. Prints the medians and ranges over the rounds, and those of each round's ratio.
#
#   ROUNDS=3   SECONDS_EACH=2
#   ROWS="read script leased txn hot-txn writers commit bullmq list sqs cap timestamps"    a selection
#   DELAYS="0 1 20"     milliseconds between nodes for bullmq, list and sqs, whose clients are spread over the nodes
#   TRIP_MS=70          the same for the rows that count round trips, which divide a median latency by it
#   STEP=4096           the timestamp step without delay; it allows 65,536,000 / STEP revisions a second

# shellcheck shell=bash

ALL_ROWS="read script leased txn hot-txn writers commit bullmq list sqs cap timestamps"
ROWS="${ROWS:-$ALL_ROWS}"
ROUNDS="${ROUNDS:-3}"
SECONDS_EACH="${SECONDS_EACH:-2}"
DELAYS="${DELAYS:-0 1 20}"
TRIP_MS="${TRIP_MS:-70}"
STEP="${STEP:-4096}"
KEYS=100000
source "$ROOT/scripts/benchmarks/ports.sh"

# Prints the selected rows that run at a delay.
rows_at() {
    local row delays
    for row in $ALL_ROWS; do
        case "$row" in
            timestamps) continue ;;
            read | cap) delays=0 ;;
            bullmq | list | sqs) delays="$DELAYS" ;;
            *) delays="$TRIP_MS" ;;
        esac
        if has_row "$row" && [[ " $delays " == *" $1 "* ]]; then echo "$row"; fi
    done
}

# Gives groups 1, 2 and 3 these leaders. The ports' keyspaces are in group 3.
place_leaders() {
    local group
    for group in 1 2 3; do
        eventually drover group transfer-leader "$group" --to "${!group}"
    done
}

native() {
    drover --json bench --no-prefill --warm-up 1s --seconds "$SECONDS_EACH" "$@"
}

#   probe WORKLOAD PORT...
probe() {
    python3 scripts/benchmarks/trips.py "$SECONDS_EACH" "$@"
}

generate() {
    case "$1" in
        read) probe read 12471 ;;
        script) probe script 12472 ;;
        leased | txn) probe "$1" 12478 ;;
        hot-txn) probe txn 1247{7,8,9}{,} ;;
        writers) probe put 12477{,,,}{,,,} ;;
        commit) place_leaders 1 2 3 && native --mix txn-two-groups --clients 1 --keys "$KEYS" && place_leaders 1 1 1 ;;
        bullmq) node tests/portbench/bullmq.cjs "$PORT_NODES" 50 "$SECONDS_EACH" 256 ;;
        list) "$BIN/drover-resp-bench" queue --endpoints "$PORT_NODES" --seconds "$SECONDS_EACH" ;;
        sqs) "$BIN/drover-aws-bench" queue --endpoints 127.0.0.1:12474,127.0.0.1:12475,127.0.0.1:12476 --seconds "$SECONDS_EACH" ;;
        cap) native --mix put --clients 256 --keys $((KEYS / 2)) --value-bytes 16 --idempotency-keys off ;;
    esac
}

# Adds the AWS and etcd ports to the Redis port.
exec_node() {
    [[ -n "${SERVE:-}" ]] || exec "${@:2}"
    ((DELAY_MS)) || export DROVER_ETCD_TIMESTAMP_STEP="$STEP"
    exec "${@:2}" --aws-listen "127.0.0.1:$((12473 + $1))" --etcd-listen "127.0.0.1:$((12476 + $1))"
}

measure() {
    local row keyspace
    require_free_ports 1247{4..9}
    SERVE=redis start_drover "${BUILDS[$1]}" "$1" 2 "$KEYS"
    eventually drover balance set mode off
    for keyspace in redis etcd; do
        eventually drover --keyspace "$keyspace" kv count
    done
    place_leaders 1 1 1
    for row in $(rows_at "$DELAY_MS"); do
        record "$1-$row:$DELAY_MS" generate "$row"
    done
    remove_nodes
}

# After a failover, the oracle is ahead of the clock, so its timestamps count the requests. Records the commonest
# difference between two commits.
count_timestamps() {
    local n
    DROVER_ORACLE_CEILING_AHEAD_MS=30s start_drover "${BUILDS[$1]}" "$1" 2 "$KEYS"
    eventually drover balance set mode off
    place_leaders 1 2 3
    # Each node must first poll the new cluster's version, which the failover would delay.
    sleep 2
    { kill -KILL "${PIDS[0]}" && wait "${PIDS[0]}"; } 2>/dev/null || unset 'PIDS[0]'
    eventually drover kv count
    for n in {1..40}; do
        printf 'begin\nput a%d v\nput z%d v\ncommit\n' "$n" "$n"
        sleep 0.05
    done | drover --endpoints 127.0.0.1:12492 shell | sed -n 's/.*committed at //p' |
        awk -F . '$1 == ms { print $2 - count } { ms = $1; count = $2 }' |
        sort | uniq -c | sort -n | awk 'END { if (NR) print $2; else exit 1 }' >>"$RESULTS/$1-timestamps.count" ||
        FAILED+=("$1-timestamps")
    remove_nodes
}

#   print_builds ROW:DELAY.FIGURE DECIMALS LABEL
print_builds() {
    ! has_row "$1" || print_pair "before-$1" "after-$1" "$2" "$3"
}

#   print_trips ROW LABEL
print_trips() {
    local result
    for result in "$RESULTS"/{before,after}"-$1:$TRIP_MS"; do
        [[ ! -e "$result.p50_us" ]] || awk -v ms="$TRIP_MS" '{ print $1 / ms / 1000 }' "$result.p50_us" >"$result.trips"
    done
    print_builds "$1:$TRIP_MS.trips" 2 "$2, round trips"
}

check_rows
[[ "$TRIP_MS $DELAYS" =~ ^[1-9][0-9]{0,2}( (0|[1-9][0-9]{0,2}))+$ ]] ||
    die "TRIP_MS and DELAYS must be whole numbers below 1000, and TRIP_MS above 0"
! has_row bullmq || scripts/setup --redis
! has_row list || require_programs drover-resp-bench
! has_row sqs || require_programs drover-aws-bench
export NODE_PATH="$REDIS_CLIENTS/bullmq/node_modules"
for ((round = 1; round <= ROUNDS; round++)); do
    ! has_row timestamps || in_turn "$round" count_timestamps before after
done
for DELAY_MS in $(tr ' ' '\n' <<<"0 $DELAYS $TRIP_MS" | sort -nu); do
    [[ -n "$(rows_at "$DELAY_MS")" ]] || continue
    ((DELAY_MS == 0)) || start_relay
    for ((round = 1; round <= ROUNDS; round++)); do
        in_turn "$round" measure before after
    done
    stop_helpers
done

DELAY_MS=0 print_setup "round trips of $TRIP_MS ms"
printf '\n| Measurement | Before | After | ÷ before |\n|---|---:|---:|---:|\n'
print_trips script "A script with 20 undeclared reads and a write, on another node"
print_trips leased "An etcd put with a lease, on another node"
print_trips txn "An etcd Txn that compares, puts and reads different keys, on another node"
print_builds "hot-txn:$TRIP_MS.per_second" 1 "– from two clients on each node, per second"
print_trips writers "Sixteen writers of different etcd keys, on the leader's node"
print_trips commit "A transaction in two groups, with two round trips for its reads; each leader on its own node"
print_builds timestamps.count 0 "Timestamps of a transaction in two groups"
print_builds read:0.p50_us 1 "A script's undeclared read on the leader's node, µs"
print_builds cap:0.per_second 0 "Native puts with a timestamp step of $STEP, per second"
for delay in $DELAYS; do
    print_builds "bullmq:$delay.per_second" 0 "BullMQ jobs on one queue at $delay ms, per second"
    print_builds "list:$delay.per_second" 0 "Pushes and pops on one list at $delay ms, per second"
    print_builds "sqs:$delay.per_second" 0 "Requests to one SQS queue at $delay ms, per second"
done
check_failures
