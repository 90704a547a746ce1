# Samples the costs of a cluster with a fixed layout, and compares those of two cases.
# The current cluster has $DATA_GROUPS groups and $KEYS keys, and its samples belong to $CASE.
# shellcheck shell=bash

source "$ROOT/scripts/benchmarks/planned.sh"

#   require_positive VARIABLE...
require_positive() {
    local name
    for name; do
        [[ "${!name}" =~ ^[1-9][0-9]*$ ]] || die "$name must be a positive whole number"
    done
}

ROUNDS="${ROUNDS:-3}"
SECONDS_EACH="${SECONDS_EACH:-4}"
IDLE_SECONDS="${IDLE_SECONDS:-10}"
READ_US="${READ_US:-2000}"
require_positive ROUNDS SECONDS_EACH IDLE_SECONDS READ_US

REPORT="$WORK/report.json"
# Additional environment variables of the nodes.
NODE_ENV=()
# Positions of eight-byte words in the control page of preload.c.
CLOCK_RATES=(19 22 27 30)
declare -A TABLE_READS=([mode]=32 [delay_us]=33 [count]=34 [bytes]=35)

exec_node() {
    exec env "${NODE_ENV[@]}" "${@:2}"
}

# Later nodes load the tests' fault injection library, which `with_slow_reads` needs.
allow_slow_reads() {
    cc "$ROOT/tests/testkit/src/preload/preload.c" -o "$WORK/preload.so" -shared -fPIC -O2 -ldl -lpthread
    truncate -s 4096 "$WORK/control"
    set_words 1000000 "${CLOCK_RATES[@]}"
    set_words "$READ_US" "${TABLE_READS[delay_us]}"
    NODE_ENV+=("LD_PRELOAD=$WORK/preload.so" "PRELOAD_CONTROL=$WORK/control" "PRELOAD_DIR=$(realpath "$NODES")")
}

#   set_words VALUE POSITION...
set_words() {
    local position
    for position in "${@:2}"; do
        python3 -c 'import struct, sys; sys.stdout.buffer.write(struct.pack("Q", int(sys.argv[1])))' "$1" |
            dd of="$WORK/control" bs=8 seek="$position" conv=notrunc status=none
    done
}

# Runs a command while every read of a table file takes $READ_US longer.
with_slow_reads() {
    set_words 0 "${TABLE_READS[count]}" "${TABLE_READS[bytes]}"
    set_words 1 "${TABLE_READS[mode]}"
    "$@"
    set_words 0 "${TABLE_READS[mode]}"
}

# Prints the `count` or the `bytes` of all nodes' reads since `with_slow_reads` began.
slow_reads() {
    od -A n -t u8 -j $((8 * ${TABLE_READS[$1]})) -N 8 "$WORK/control" | tr -d ' '
}

# Replaces the cluster. The planner polls the nodes, but changes no route or leader.
#   start_case NAME BINARY DATA_GROUPS KEYS
start_case() {
    CASE="$1" BINARY="$2" DATA_GROUPS="$3" KEYS="$4"
    say "$CASE"
    remove_nodes
    DROVER_ENDPOINTS="$DROVER_NODES"
    start_drover "$BINARY" node "$DATA_GROUPS" "$KEYS"
    eventually drover balance set mode repair
    eventually spread_leaders
}

# Gives each node every third group, starting with group 1 on node 1.
spread_leaders() {
    drover --json group list | jq -r '.groups[] | ((.group - 1) % 3 + 1) as $to | select(.leader != $to) | "\(.group) --to \($to)"' |
        xargs -r -L 1 -P 4 "$DROVER" group transfer-leader
}

now_ms() {
    date +%s%3N
}

# Records a quotient as a sample. It is also printed at once, in case a later step fails.
#   record LABEL DIVIDEND [DIVISOR]
record() {
    echo "$1;$CASE;$(ratio "$2" "${3:-1}")" | tee -a "$WORK/samples" >&2
}

repeat() {
    local round
    for ((round = 1; round <= ROUNDS; round++)); do "$@"; done
}

# Prints the report of `drover bench` on existing keys. Fails if a request fails or finds no value.
# Each run has its own seed, or it would find the keys of the previous one in the cache.
run_clients() {
    query 'select(.failed == 0 and .missed == 0 and .requests > 0)' bench --no-prefill --seconds "$SECONDS_EACH" \
        --seed "$RANDOM" --warm-up 500ms --metrics "$DROVER_METRICS" "$@" || die "requests failed, or none completed: drover bench $*"
}

#   sample_requests LABEL MIX KEYS
sample_requests() {
    run_clients --mix "$2" --keys "$3" >"$REPORT"
    record "$1, per second" "$(jq .per_second "$REPORT")"
    record "$1, CPU µs each" "$(jq .node_cpu_us "$REPORT")"
}

sample_gets() {
    sample_requests "Gets from the block cache" get 1000
    sample_requests "Gets from the page cache" get "$KEYS"
    with_slow_reads sample_slow_gets
}

sample_slow_gets() {
    local began others
    began="$(now_ms)"
    sample_requests "Gets from a slow disk" get "$KEYS"
    record "– mean reads in flight, at least" $(($(slow_reads count) * READ_US)) $((($(now_ms) - began) * 1000))
    # This is a separate run, because the extra client takes CPU time from the others.
    local SECONDS_EACH=1
    run_clients --mix get --keys "$KEYS" >/dev/null &
    others="$!"
    run_clients --mix get --keys 1 --clients 1 >"$REPORT"
    wait "$others"
    record "– median get of a cached key beside them, ms" "$(jq .by_request.get.p50_us "$REPORT")" 1000
}

sample_idle() {
    local from
    from="$(cpu_ms "${PIDS[@]}")"
    sleep "$IDLE_SECONDS"
    record "Idle CPU per node, % of a core" $(($(cpu_ms "${PIDS[@]}") - from)) $((${#PIDS[@]} * IDLE_SECONDS * 10))
}

sample_memory() {
    record "Peak memory of any node, MiB" "$(peak_mib | tr ' ' '\n' | sort -n | tail -n 1)"
}

# Overwrites the first key of each group.
write_all_groups() {
    local n
    for ((n = 0; n < DATA_GROUPS; n++)); do
        printf 'bench/%012d\tvalue\n' $((KEYS * n / DATA_GROUPS))
    done | drover load --format tsv - &>"$WORK/out" || die "$(<"$WORK/out")"
}

# Lets the groups go idle, kills node 1, which also runs the oracle, and starts it again.
sample_failover() {
    local began
    sleep "$IDLE_SECONDS"
    began="$(now_ms)"
    { kill -KILL "${PIDS[0]}" && wait "${PIDS[0]}"; } 2>/dev/null || true
    write_all_groups
    record "From a kill until every group has taken a write, s" $(($(now_ms) - began)) 1000
    exec_node 1 "$BINARY" server --config "$NODES/node-1.toml" &>>"$NODES/node-1.log" &
    PIDS[0]="$!"
    eventually "$DROVER" --endpoints "${DROVER_NODES%%,*}" node list
    eventually spread_leaders
}

# Prints the median and range of a case's samples, or its only sample.
#   summarize LABEL CASE
summarize() {
    local values summary
    values="$(awk -F ';' -v label="$1" -v name="$2" '$1 == label && $2 == name { print $3 }' "$WORK/samples")"
    summary="$(DECIMALS="$(awk '$1 < 100 { small = 1 } END { print 2 * small }' <<<"$values")" spread <<<"$values")"
    if [[ "$values" == *$'\n'* ]]; then echo "$summary"; else echo "${summary%% *}"; fi
}

# Prints a table of the samples, with the ratio of the second case's median to the first's, and forgets them.
#   print_comparison CASE CASE
print_comparison() {
    local label first second
    printf '\n| Median (range) | %s | %s | Ratio |\n|---|---:|---:|---:|\n' "$1" "$2"
    awk -F ';' '!seen[$1]++ { print $1 }' "$WORK/samples" | while read -r label; do
        first="$(summarize "$label" "$1")" second="$(summarize "$label" "$2")"
        printf '| %s | %s | %s | %s |\n' "$label" "$first" "$second" \
            "$(awk -v a="${first%% *}" -v b="${second%% *}" 'BEGIN { if (a > 0) printf "%.2f", b / a }')"
    done
    rm "$WORK/samples"
}
