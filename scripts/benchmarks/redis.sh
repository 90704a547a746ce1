# Compares Drover's Redis port with Valkey, and with Drover's own unary gRPC calls. Valkey has two replicas and
# `appendfsync always`, and each write but BullMQ's waits for `WAITAOF 1 1 0`. The same load generator drives fresh nodes
# of each, in alternating order. Prints the medians and ranges over the rounds, and those of each round's ratio.
#
#   ROUNDS=3            fresh clusters per system
#   SECONDS_EACH=3      duration of each measurement; concurrent SETs run three times as long
#   ROWS="idle lua get set pipeline incr queue bullmq expiry pop redeliver"    a selection; they run in this order
#   ROWS=steady         only Drover, before and after STEADY_SECONDS=600 of SETs; it needs about 8 GB of disk
#   CLIENTS="50 1"      the rows from get to expiry, and redeliver, run with each of these; steady with the first
#   WORKERS=1000        idle Celery workers
#   POPS=1000000        pop is measured before and after this many elements have passed through its list
#   CPU_POPS=50000      redeliver compares the nodes' CPU time for this many pops with and without redis.redeliver
#   KEYS=100000   VALUE_BYTES=256   GROUPS_OF_DROVER=3

# shellcheck shell=bash

ALL_ROWS="idle lua get set pipeline incr queue bullmq expiry pop redeliver steady"
ROWS="${ROWS:-${ALL_ROWS% steady}}"
ROUNDS="${ROUNDS:-3}"
SECONDS_EACH="${SECONDS_EACH:-3}"
CLIENTS="${CLIENTS:-50 1}"
WORKERS="${WORKERS:-1000}"
STEADY_SECONDS="${STEADY_SECONDS:-600}"
POPS="${POPS:-1000000}"
CPU_POPS="${CPU_POPS:-50000}"
KEYS="${KEYS:-100000}"
VALUE_BYTES="${VALUE_BYTES:-256}"
PEER=Valkey
source "$ROOT/scripts/benchmarks/ports.sh"

generate() {
    "$BIN/drover-resp-bench" --endpoints "$ENDPOINTS" --value-bytes "$VALUE_BYTES" "${DURABILITY[@]}" "$@"
}

unary() {
    drover --json bench --client unary --keys "$KEYS" --value-bytes "$VALUE_BYTES" --warm-up 1ms "$@"
}

start_valkey() {
    local n follow=()
    require_free_ports 12471 12472 12473
    for n in 1 2 3; do
        mkdir "$NODES/valkey-$n"
        valkey-server --bind 127.0.0.1 --port $((12470 + n)) --dir "$NODES/valkey-$n" --save '' --appendonly yes \
            --appendfsync always --repl-diskless-sync-delay 0 "${follow[@]}" &>"$NODES/valkey-$n.log" &
        PIDS+=("$!")
        follow=(--replicaof 127.0.0.1 $((12471 + RELAY_OFFSET)))
    done
}

start_filled() {
    if [[ "$1" == Valkey ]]; then
        start_valkey
        ENDPOINTS="${PORT_NODES%%,*}" DURABILITY=(--wait-aof 2)
        eventually generate fill --keys 1
        DURABILITY=(--wait-aof 1)
    else
        SERVE=redis start_drover "$DROVER" drover "$GROUPS_OF_DROVER" "$KEYS"
        ENDPOINTS="$PORT_NODES" DURABILITY=()
        eventually generate fill --keys 1
        divide_keyspace redis "$KEYS"
        if has_row get || has_row set; then unary --mix get --seconds "$(warm_seconds)" >/dev/null; fi
    fi
    generate fill --keys "$KEYS" --clients 3 >/dev/null
    generate get --keys "$KEYS" --seconds "$(warm_seconds)" >/dev/null
}

# Measures $row with $clients, through a system's Redis port or, for `unary`, through gRPC.
measure_row() {
    local result="$1-$row:$clients" seconds="$SECONDS_EACH"
    # A short run would depend on whether a memtable flush falls into it.
    [[ "$row" != set || "$clients" == 1 ]] || seconds=$((3 * SECONDS_EACH))
    case "$1:$row" in
        unary:*) record "$result" unary --mix "${row/set/put}" --no-prefill --clients "$clients" --seconds "$seconds" ;;
        *:pipeline)
            record "$result:single" generate set --keys "$KEYS" --clients "$clients" --seconds "$seconds"
            record "$result" generate set --keys "$KEYS" --clients "$clients" --seconds "$seconds" --pipeline 16
            ;;
        Valkey:expiry) ;;
        drover:expiry) in_turn "$round" measure_expiry plain expiring ;;
        *:bullmq) record "$result" node tests/portbench/bullmq.cjs "$ENDPOINTS" "$clients" "$seconds" "$VALUE_BYTES" ;;
        *) record "$result" generate "$row" --keys "$KEYS" --clients "$clients" --seconds "$seconds" ;;
    esac
}

# Measures GET and SET with $clients.
#   measure_strings SYSTEM-ROW SECONDS [options]
measure_strings() {
    local command
    for command in get set; do
        record_cpu "$1:$command" generate "$command" --keys "$KEYS" --clients "$clients" --seconds "${@:2}"
    done
}

#   measure_expiry plain|expiring
measure_expiry() {
    local options=()
    [[ "$1" == plain ]] || options=(--expire)
    generate fill --keys "$KEYS" --clients 1 "${options[@]}" >/dev/null
    measure_strings "$1-expiry:$clients" "$SECONDS_EACH" "${options[@]}"
}

# The measurements are long, so that the later ones include their share of flushes and compactions.
measure_steady() {
    local clients="${CLIENTS%% *}"
    start_filled drover
    measure_strings fresh-steady $((5 * SECONDS_EACH))
    generate set --keys "$KEYS" --clients "$clients" --seconds "$STEADY_SECONDS" >&2
    measure_strings aged-steady $((5 * SECONDS_EACH))
    remove_nodes
}

# The list never empties, so the later pops are next to the tombstones of all earlier ones.
measure_pops() {
    local VALUE_BYTES=16
    generate push --clients 1 --keys 3000 >/dev/null
    record "$1-pop:new" generate pop --clients 1 --keys 1000
    generate age --clients 1 --keys "$POPS" >/dev/null
    record "$1-pop:aged" generate pop --clients 1 --keys 1000
}

# Measures the CPU time of a pop on fresh nodes, with or without the setting. A single client pops a tenth as many.
#   measure_pop_cpu plain|recorded
measure_pop_cpu() {
    local clients pops from
    if [[ "$1" == plain ]]; then start_filled drover; else DROVER_REDIS_REDELIVER='bench/*' start_filled drover; fi
    for clients in $CLIENTS; do
        pops=$((clients == 1 ? CPU_POPS / 10 : CPU_POPS))
        generate push --clients 1 --keys "$pops" >/dev/null
        from="$(cpu_ms "${PIDS[@]}")"
        record "$1-redeliver:$clients" generate pop --clients "$clients" --keys "$pops"
        echo $((1000 * ($(cpu_ms "${PIDS[@]}") - from) / pops)) >>"$RESULTS/$1-redeliver:$clients.node_cpu_us"
    done
    remove_nodes
}

measure() {
    local row clients
    start_filled "$1"
    ! has_row idle || record_idle "$1-idle" generate idle --clients "$WORKERS"
    ! has_row lua || record "$1-lua" generate lua --clients 1 --seconds "$SECONDS_EACH"
    for row in get set pipeline incr queue bullmq expiry; do
        has_row "$row" || continue
        for clients in $CLIENTS; do
            case "$1:$row" in
                drover:[gs]et) in_turn "$round" measure_row drover unary ;;
                *) measure_row "$1" ;;
            esac
        done
    done
    ! has_row pop || measure_pops "$1"
    remove_nodes
}

#   print_own BASELINE RESULT LABEL
print_own() {
    ! { has_row "${1#*-}" && has_row "${2#*-}"; } || print_pair "$1.per_second" "$2.per_second" 0 "$3"
}

count_clients() {
    echo "$1 client$([[ "$1" == 1 ]] || echo s)"
}

check_rows
ulimit -n "$(ulimit -Hn)"
scripts/setup --redis
require_programs drover-resp-bench
export NODE_PATH="$REDIS_CLIENTS/bullmq/node_modules"
for ((round = 1; round <= ROUNDS; round++)); do
    [[ "$ROWS" =~ ^(redeliver|steady)$ ]] || in_turn "$round" measure Valkey drover
    ! has_row redeliver || in_turn "$round" measure_pop_cpu plain recorded
    ! has_row steady || measure_steady
done

print_header "Valkey $VALKEY_RELEASE"
for n in $CLIENTS; do
    print_rate "set:$n" "\`SET\`, $(count_clients "$n")"
    print_rate "get:$n" "\`GET\`, $(count_clients "$n")"
    print_rate "pipeline:$n" "\`SET\` in pipelines of 16, $(count_clients "$n")"
    print_rate "incr:$n" "\`INCR\` of one key, $(count_clients "$n")"
    print_rate "queue:$n" "\`LPUSH\` and \`BRPOP\` on one list, $(count_clients "$n")"
    print_rate "bullmq:$n" "BullMQ jobs, $n at a time"
done
print_row lua.p50_ms 1 "A Lua loop of a million steps: median, ms"
print_idle idle "$WORKERS idle Celery workers"
print_row pop:new.p50_ms 2 "\`RPOP\` from a new list: median, ms"
print_row pop:aged.p50_ms 2 "– after $POPS pops"

printf '\n| Drover against itself, per second | Baseline | Command | ÷ baseline |\n|---|---:|---:|---:|\n'
for n in $CLIENTS; do
    print_own "unary-set:$n" "drover-set:$n" "\`SET\` against unary puts, $(count_clients "$n")"
    print_own "unary-get:$n" "drover-get:$n" "\`GET\` against unary gets, $(count_clients "$n")"
    print_own "drover-pipeline:$n"{:single,} "\`SET\` in pipelines of 16 against single ones, $(count_clients "$n")"
    print_own "Valkey-pipeline:$n"{:single,} "– the same in Valkey"
    print_own "drover-set:$n" "drover-incr:$n" "\`INCR\` of one key against \`SET\`, $(count_clients "$n")"
    print_own "drover-set:$n" "drover-queue:$n" "\`LPUSH\` and \`BRPOP\` against \`SET\`, $(count_clients "$n")"
done
print_own drover-pop:new drover-pop:aged "\`RPOP\` after $POPS pops against a new list"
if has_row expiry; then
    printf '\n| CPU time of all nodes, µs | Plain | With an expiry | ÷ plain |\n|---|---:|---:|---:|\n'
    for n in $CLIENTS; do
        for command in set get; do
            print_pair {plain,expiring}"-expiry:$n:$command.node_cpu_us" 0 "\`${command^^}\`, $(count_clients "$n")"
        done
    done
fi
if has_row steady; then
    printf '\n| Steady load | Fresh nodes | After %s s | ÷ fresh |\n|---|---:|---:|---:|\n' "$STEADY_SECONDS"
    for command in set get; do
        print_pair {fresh,aged}"-steady:$command.per_second" 0 "\`${command^^}\`, per second"
        print_pair {fresh,aged}"-steady:$command.node_cpu_us" 0 "– CPU time of all nodes, µs"
    done
fi
if has_row redeliver; then
    printf '\n| CPU time of all nodes, µs | Plain | With redelivery | ÷ plain |\n|---|---:|---:|---:|\n'
    for n in $CLIENTS; do
        print_pair {plain,recorded}"-redeliver:$n.node_cpu_us" 0 "\`RPOP\`, $(count_clients "$n")"
    done
fi
check_failures
