# Compares two builds of Drover. For each port, they run in turn on three fresh nodes, over loopback and on the same disk,
# driven by the load generators of the second build. Prints the medians and ranges of throughput and of the nodes' CPU
# time per request, which is less noisy, and those of each round's ratio.
#
#   ROUNDS=8          pairs of runs; the order alternates, so that drift affects both builds
#   SECONDS_EACH=8    duration of each run
#   ROWS="native etcd-get etcd-put redis-get redis-set aws-get aws-put aws-queue s3-get s3-put"
#                     a selection; BEFORE must have the port
#   CLIENTS=64   VALUE_BYTES=256   KEYS=100000    DynamoDB and S3 get a tenth of the keys
#   GROUPS_OF_DROVER=3    for the native, etcd and Redis rows; the others use one group
#   MIX=put   IDEMPOTENCY=on    for the native row
#   STATISTICS=1      measure the cost of statistics: BEFORE has them disabled, and the planner polls those of AFTER
#   LOCK=             file to lock during each pair, to coordinate with other users of the machine

# shellcheck shell=bash

ALL_ROWS="native etcd-get etcd-put redis-get redis-set aws-get aws-put aws-queue s3-get s3-put"
ROWS="${ROWS:-$ALL_ROWS}"
ROUNDS="${ROUNDS:-8}"
SECONDS_EACH="${SECONDS_EACH:-8}"
CLIENTS="${CLIENTS:-64}"
MIX="${MIX:-put}"
KEYS="${KEYS:-100000}"
VALUE_BYTES="${VALUE_BYTES:-256}"
IDEMPOTENCY="${IDEMPOTENCY:-on}"
source "$ROOT/scripts/benchmarks/lib/results.sh"

native() {
    "$DROVER" --json bench --clients "$CLIENTS" --mix "$MIX" --keys "$KEYS" \
        --value-bytes "$VALUE_BYTES" --idempotency-keys "$IDEMPOTENCY" --warm-up 1ms "$@"
}

# Runs the load generator of $port.
generate() {
    local keys="$KEYS"
    [[ "$port" =~ etcd|redis ]] || keys=$(((KEYS + 9) / 10))
    [[ "$port" != s3 ]] || set -- "$@" --access-key "$S3_ACCESS_KEY" --secret-key "$S3_SECRET_KEY"
    "$BIN/drover-${port/redis/resp}-bench" --endpoints "$PORT_NODES" --clients "$CLIENTS" --keys "$keys" \
        --value-bytes "$VALUE_BYTES" "$@"
}

start_filled() {
    SERVE="${port#native}" start_drover "${BUILDS[$1]}" "$1" "$GROUPS_OF_DROVER" "$KEYS"
    # Random leaders would differ between the builds, and with them the number of hops.
    DROVER="${BUILDS[$1]}" place_leaders
    if [[ "$port" == native ]]; then
        KEYS=1 CLIENTS=1 MIX=put IDEMPOTENCY=off eventually native --seconds 1
        native --seconds "$(ROWS="$MIX" warm_seconds)"
    else
        KEYS=1 CLIENTS=3 eventually generate fill
        [[ ! "$port" =~ etcd|redis ]] || DROVER="${BUILDS[$1]}" divide_keyspace "$port" "$KEYS"
        CLIENTS=8 generate fill
        generate get --seconds "$(warm_seconds)"
    fi >/dev/null
}

# Measures the rows of $port in one build.
measure() {
    local row
    if [[ -n "${STATISTICS:-}" && "$1" == before ]]; then
        local -x DROVER_STATISTICS_ENABLED=false
    fi
    start_filled "$1"
    [[ -z "${STATISTICS:-}" || "$1" == before ]] || drover balance set mode repair >/dev/null
    for row in $ALL_ROWS; do
        has_row "$row" || continue
        case "$port:$row" in
            native:native) record "$1-$row" native --no-prefill --metrics "$DROVER_METRICS" --seconds "$SECONDS_EACH" ;;
            *:"$port"-*) record_cpu "$1-$row" generate "${row#*-}" --seconds "$SECONDS_EACH" ;;
        esac
    done
    remove_nodes
}

check_rows
PORTS=()
! has_row native || PORTS+=(native)
for port in etcd redis aws s3; do
    [[ "$ROWS" == *"$port"* ]] || continue
    [[ "$("$BEFORE" server --help)" == *"--$port-listen"* ]] || die "$BEFORE has no $port port; leave its rows out of ROWS"
    require_programs "drover-${port/redis/resp}-bench"
    PORTS+=("$port")
done
exec {lock}>>"${LOCK:-$WORK/lock}"
for ((round = 1; round <= ROUNDS; round++)); do
    for port in "${PORTS[@]}"; do
        flock "$lock"
        in_turn "$round" measure before after
        flock --unlock "$lock"
    done
done

echo "$CLIENTS clients, $KEYS keys, $VALUE_BYTES-byte values, $GROUPS_OF_DROVER data groups. Median (range) of $ROUNDS rounds."
printf '\n| Measurement | Before | After | ÷ before |\n|---|---:|---:|---:|\n'
for row in $ROWS; do
    print_pair {before,after}"-$row.per_second" 0 "\`${row/native/$MIX}\`, per second"
    if [[ "$row" == native ]]; then
        print_pair {before,after}-native.p99_us 0 "– p99, µs"
    else
        print_pair {before,after}"-$row.p99_ms" 1 "– p99, ms"
    fi
    print_pair {before,after}"-$row.node_cpu_us" 0 "– CPU time of all nodes, µs"
done
check_failures
