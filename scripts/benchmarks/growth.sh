# Grows one cluster under saturating load, with the same CPU quota for each node and only the planner acting. At each
# size, it runs each workload until the planner rests, and then measures it. A fresh etcd cluster of each size gets the
# same quota and clients. Needs the right to create cgroups.
#
#   CHART=target/growth.svg
#   SIZES="3 6 9"          numbers of nodes, ascending from 3 to at most 9
#   MILLICORES=100         each node's quota; all nodes and the clients must fit the machine
#   ROWS="get put bank"    mixes of `drover bench`
#   SYSTEMS="drover etcd"
#   ROUNDS=3               measurements of each figure, of SECONDS_EACH=4
#   REST_SECONDS=20        time without a change after which the cluster counts as settled
#   SETTLE_SECONDS=300     time after which a workload is measured although the cluster has not settled
#   POLICY="interval=2s group_cooldown=10s leader_cooldown=5s"    and statistics windows of WINDOW=1500ms
#   CLIENTS_PER_NODE=64   KEYS=20000   ACCOUNTS=5000   PERIOD_US=20000   CGROUP_PARENT=/sys/fs/cgroup

# shellcheck shell=bash

CHART="${CHART:-target/growth.svg}"
SIZES="${SIZES:-3 6 9}"
MILLICORES="${MILLICORES:-100}"
ALL_ROWS="get put bank"
ROWS="${ROWS:-$ALL_ROWS}"
SYSTEMS="${SYSTEMS:-drover etcd}"
ROUNDS="${ROUNDS:-3}"
SECONDS_EACH="${SECONDS_EACH:-4}"
REST_SECONDS="${REST_SECONDS:-20}"
SETTLE_SECONDS="${SETTLE_SECONDS:-300}"
POLICY="${POLICY:-interval=2s group_cooldown=10s leader_cooldown=5s}"
CLIENTS_PER_NODE="${CLIENTS_PER_NODE:-64}"
KEYS="${KEYS:-20000}"
ACCOUNTS="${ACCOUNTS:-5000}"
export DROVER_STATISTICS_WINDOW_MS="${WINDOW:-1500ms}"
source "$ROOT/scripts/benchmarks/ports.sh"
source "$ROOT/scripts/benchmarks/planned.sh"
source "$ROOT/scripts/benchmarks/quota.sh"
# By ROW:NODES, the seconds until the last change, and the table's cells about the layout. By NODES, those about idle work.
declare -A SETTLED LAYOUT IDLE

# Replaces the calling subshell with the load generator.
#   exec_load SYSTEM ROW SECONDS NODES
exec_load() {
    local clients=$((CLIENTS_PER_NODE * $4))
    # A transfer costs many times as much as a put, and more clients would only queue and conflict.
    [[ "$2" != bank ]] || clients=$(((clients + 3) / 4))
    exec "$DROVER" --json bench --target "$1" --mix "$2" --seconds "$3" --warm-up 2s --no-prefill \
        --clients "$clients" --keys "$KEYS" --accounts "$ACCOUNTS"
}

generate() (
    exec_load "$@" "${#PIDS[@]}"
)

# Writes the keys under a larger quota, to save time.
fill() {
    set_quota $((1000 * $(nproc)))
    eventually "$DROVER" bench --target "$1" --mix get --keys "$KEYS" --clients 1 --seconds 1 --warm-up 1ms
    set_quota "$MILLICORES"
}

measure() {
    local round
    for ((round = 1; round <= ROUNDS; round++)); do
        record "$1-$2:${#PIDS[@]}" generate "$1" "$2" "$SECONDS_EACH"
    done
}

# Prints the time, the machine's idle time and each node's CPU time, in milliseconds, one to a line.
cpu_times() {
    local pid
    date +%s%3N
    awk '/^cpu / { printf "%.0f\n", 10 * ($5 + $6) }' /proc/stat
    for pid in "${PIDS[@]}"; do cpu_ms "$pid"; done
}

planner_actions() {
    cat "$NODES"/node-*.log | sed -n 's/ .*\(the planner started an action\|commits are slow;\)//p' | sort
}

# Prints the percentage of their quota that the oracle's node and the other nodes have used since $WORK/cpu was written.
describe_cpu() {
    local oracle
    oracle="$(leader_of 1)"
    paste "$WORK/cpu" <(cpu_times) |
        awk -v quota="$MILLICORES" '
            NR == 1 { ms = $2 - $1 }
            NR == 2 && $2 - $1 < ms / 5 { print "warning: the machine is full, so the quotas are not the limit" | "cat >&2" }
            NR > 2 { print 1e5 * ($2 - $1) / ms / quota }' >"$WORK/busy"
    printf '%.0f | %s' "$(sed -n "${oracle}p" "$WORK/busy")" "$(sed "${oracle}d" "$WORK/busy" | DECIMALS=0 spread)"
}

# Prints the data groups, the share of the load that the oracle's node leads, and `describe_cpu`.
describe_layout() {
    local cpu oracle share
    cpu="$(describe_cpu)" oracle="$(leader_of 1)"
    share="$(query ".routes | select(all(.load)) | 100 * (map(select(.leader == $oracle).load) | add // 0) / (map(.load) | add) | round" \
        route hot --limit 1000)" || share=unknown
    printf '%s | %s | %s' "$(data_groups)" "$share" "$cpu"
}

# Measures the work that a node has without requests. It ends before the groups sleep, which they cannot do under load.
#   measure_idle NODES
measure_idle() {
    cpu_times >"$WORK/cpu"
    sleep 4
    IDLE[$1]="$(describe_cpu)"
    say "idle, $1 nodes: ${IDLE[$1]}"
}

# Adds nodes under a workload, and keeps it running until nothing has changed for REST_SECONDS.
#   settle ROW NODES
settle() {
    local began="$SECONDS" changed seen
    seen="$(planner_actions | wc -l)"
    exec_load drover "$1" $((SETTLE_SECONDS + 600)) "$2" >/dev/null &
    HELPERS=("$!")
    while ((${#PIDS[@]} < $2)); do add_node; done
    changed="$SECONDS"
    cpu_times >"$WORK/cpu"
    while ((SECONDS - changed < REST_SECONDS && changed - began <= SETTLE_SECONDS)); do
        sleep 3
        kill -0 "${HELPERS[0]}" || die "the load generator has failed"
        planner_actions | tail -n "+$((seen + 1))" | tee "$WORK/actions" >&2
        seen=$((seen + $(wc -l <"$WORK/actions")))
        if [[ -s "$WORK/actions" ]] || ! is_at_rest; then
            changed="$SECONDS"
            ((changed - began > SETTLE_SECONDS)) || cpu_times >"$WORK/cpu"
        fi
    done
    SETTLED[$1:$2]=$((changed - began))
    ((changed - began <= SETTLE_SECONDS)) || SETTLED[$1:$2]=never
    LAYOUT[$1:$2]="$(describe_layout)"
    say "$1, $2 nodes: ${SETTLED[$1:$2]} | ${LAYOUT[$1:$2]}"
    drover route hot --limit 1000 >&2 || true
    drover balance plan >&2 || true
    is_at_rest || drover --json job list >&2 || true
    stop_helpers
}

run_drover() {
    local size row
    found_cluster
    fill drover
    for size in $SIZES; do
        for row in $ROWS; do
            settle "$row" "$size"
            measure drover "$row"
            [[ "$row" != "${ROWS%% *}" ]] || measure_idle "$size"
        done
    done
    remove_nodes
}

run_etcd() {
    local size row
    scripts/setup --etcd
    for size in $SIZES; do
        start_etcd "$size"
        DROVER_ENDPOINTS="$(seq -s , -f '127.0.0.1:%.0f' 12471 $((12470 + size)))"
        fill etcd
        for row in ${ROWS/bank/}; do measure etcd "$row"; done
        remove_nodes
    done
}

# Prints Drover's rate at a size, divided by that at the first.
#   gain ROW NODES
gain() {
    ratio "$(median "drover-$1:$2.per_second")" "$(median "drover-$1:${SIZES%% *}.per_second")"
}

print_table() {
    local row size
    printf '%s CPUs, %s; %s millicores per node; %s.\n\n' "$(nproc)" "$(processor)" "$MILLICORES" "$POLICY"
    echo "| Workload | Nodes | etcd, per second | Drover, per second | Gain | Settled, s | Data groups | Load led by the oracle's node, % | Its CPU, % | Other nodes' CPU, % |"
    echo "|---|---:|---:|---:|---:|---:|---:|---:|---:|---:|"
    for row in $ROWS; do
        for size in $SIZES; do
            printf '| %s | %s | %s | %s | %.2f | %s | %s |\n' "$row" "$size" "$(cell "etcd-$row:$size.per_second" 0)" \
                "$(cell "drover-$row:$size.per_second" 0)" "$(gain "$row" "$size")" "${SETTLED[$row:$size]:-}" "${LAYOUT[$row:$size]:-| | |}"
        done
    done
}

# The nodes use their whole quota under load, so it gives the CPU time per request.
print_costs() {
    local row size
    printf "\n| Nodes | Idle CPU of the oracle's node, %% | Of the others, %% |"
    for row in $ROWS; do printf ' CPU µs per %s |' "$row"; done
    printf '\n|---:|---:|---:|'
    for row in $ROWS; do printf -- '---:|'; done
    for size in $SIZES; do
        printf '\n| %s | %s |' "$size" "${IDLE[$size]}"
        for row in $ROWS; do
            printf ' %.0f |' "$(ratio $((1000 * size * MILLICORES)) "$(median "drover-$row:$size.per_second")")"
        done
    done
    echo
}

print_marks() {
    local row size seconds
    print_marks_header
    for row in $ROWS; do
        print_mark "$row, 9 nodes ÷ 3" "$(gain "$row" 9)" "x >= $([[ "$row" == bank ]] && echo 1.8 || echo 2.4)"
    done
    for size in ${SIZES#3}; do
        seconds="$(for row in $ROWS; do echo "${SETTLED[$row:$size]}"; done | awk '/never/ { n = $1 } { sum += $1 } END { print n ? n : sum }')"
        print_mark "Seconds to settle at $size nodes, all workloads together" "$seconds" "x <= 300"
    done
}

print_chart() {
    local row size
    for row in $ROWS; do
        for size in $SIZES; do
            echo "$row, $size nodes;$(median "etcd-$row:$size.per_second");$(median "drover-$row:$size.per_second")"
        done
        echo
    done | bar_chart "Requests per second with $(ratio "$MILLICORES" 1000) cores per node; each workload has its own scale" "etcd;Drover"
}

check_rows
[[ "$SIZES " =~ ^(3 )?(4 )?(5 )?(6 )?(7 )?(8 )?(9 )?$ ]] || die "SIZES must ascend from 3 to at most 9"
[[ "$SYSTEMS " =~ ^(drover )?(etcd )?$ ]] || die "SYSTEMS must be 'drover', 'etcd' or 'drover etcd'"
((${SIZES##* } * MILLICORES <= 500 * $(nproc))) || die "the nodes would leave the clients under half of the CPUs; lower MILLICORES"
mkdir -p "$(dirname "$CHART")"
create_cgroups "${SIZES##* }"
limit_time $(($(wc -w <<<"$SIZES") * $(wc -w <<<"$ROWS") * (SETTLE_SECONDS + REST_SECONDS + 2 * ROUNDS * SECONDS_EACH + 60) + 120))
for system in $SYSTEMS; do "run_$system"; done
print_table
[[ "$SYSTEMS" == etcd ]] || print_costs
[[ "$SIZES" != 3*9 || "$SYSTEMS" == etcd ]] || print_marks
print_chart >"$CHART"
check_failures
