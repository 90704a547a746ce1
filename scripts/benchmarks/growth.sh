# Grows a cluster for each workload under saturating load, with the same CPU quota for each node and only the planner
# acting. At each size, it runs the workload until the planner rests, and then compares its rate with that of three nodes
# and one data group. A fresh etcd cluster of each size gets the same quota and clients. Needs the right to create cgroups.
#
#   SIZES="3 6 9"          numbers of nodes, ascending from 3 to at most 9
#   MILLICORES=100         each node's quota; all nodes and the clients must fit the machine
#   ROWS="get put tenants bank"    mixes of `drover bench`; `tenants` is `bank` within each of TENANTS=36 ranges
#   ROUNDS=3               measurements of each figure
#   AGED=true              first run each workload until its records expire as fast as they are written
#   WITH_ETCD=true         `false` omits etcd
#   CLIENTS_PER_NODE=64   KEYS=20000   ACCOUNTS=5000   PERIOD_US=20000   CGROUP_PARENT=/sys/fs/cgroup
#
# Under Drover's writes, a compaction takes half of a node's quota for 30 s in every two minutes. The measurements must span
# that cycle, and the planner must outwait it. So these settings have one default for those writes, and a shorter one otherwise:
#
#   SECONDS_EACH=40, or 8          length of a measurement
#   REST_SECONDS=100, or 20        time without a change after which the cluster counts as settled
#   SETTLE_SECONDS=900, or 300     time after which a workload is measured although the cluster has not settled
#   WINDOW=10s, or 1s              length of a statistics window
#   POLICY="group_cooldown=30s merge_after=2m", or "interval=2s group_cooldown=6s leader_cooldown=10s merge_after=60s"

# shellcheck shell=bash

SIZES="${SIZES:-3 6 9}"
MILLICORES="${MILLICORES:-100}"
ALL_ROWS="get put tenants bank"
ROWS="${ROWS:-$ALL_ROWS}"
ROUNDS="${ROUNDS:-3}"
AGED="${AGED:-true}"
CLIENTS_PER_NODE="${CLIENTS_PER_NODE:-64}"
KEYS="${KEYS:-20000}"
ACCOUNTS="${ACCOUNTS:-5000}"
TENANTS="${TENANTS:-36}"
WITH_ETCD="${WITH_ETCD:-true}"
export DROVER_TXN_MAX_AGE_MS=20s
source "$ROOT/scripts/benchmarks/lib/results.sh"
source "$ROOT/scripts/benchmarks/lib/quota.sh"
declare -A LABELS=([get]=gets [put]=puts [tenants]="transfers within a tenant" [bank]="random transfers")
# The least gain on nine nodes. At every size, it is 0.9.
declare -A MARKS=([get]=2.5 [put]=2.5 [tenants]=2 [bank]=0.9)
# Removing a request's record is a part of its cost, which a new cluster does not pay yet. A put's record lasts for the
# timeout and two minutes, and a transaction's for `txn.max_age_ms`.
declare -A AGE_SECONDS=([put]=150 [tenants]=30 [bank]=30)
# By ROW:NODES, the data groups, and whether the planner was still acting.
declare -A LAYOUT

# Applies the defaults of a workload.
#   choose_times SYSTEM ROW
choose_times() {
    local times=(40 100 900 10s "group_cooldown=30s merge_after=2m")
    [[ "$1" == drover && "$2" != get ]] || times=(8 20 300 1s "interval=2s group_cooldown=6s leader_cooldown=10s merge_after=60s")
    EACH="${SECONDS_EACH:-${times[0]}}" REST="${REST_SECONDS:-${times[1]}}" SETTLE="${SETTLE_SECONDS:-${times[2]}}"
    export DROVER_STATISTICS_WINDOW_MS="${WINDOW:-${times[3]}}"
    ROW_POLICY="${POLICY:-${times[4]}}"
}

# Replaces the calling subshell with the load generator.
#   exec_load SYSTEM ROW SECONDS NODES
exec_load() {
    local clients=$((CLIENTS_PER_NODE * $4)) mix=(--mix "$2")
    [[ "$2" != tenants ]] || mix=(--mix bank --tenants "$TENANTS")
    # A transfer costs many times as much as a put, and more clients would only queue and conflict.
    [[ "${mix[1]}" != bank ]] || clients=$(((clients + 3) / 4))
    exec "$DROVER" --timeout 20s --json bench --target "$1" "${mix[@]}" --seconds "$3" --warm-up 1s --no-prefill \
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

#   measure SYSTEM ROW [VARIANT]
measure() {
    local round
    for ((round = 1; round <= ROUNDS; round++)); do
        record "$1-$2:${3:-${#PIDS[@]}}" generate "$1" "$2" "$EACH"
    done
}

# Prints the machine's idle time in milliseconds.
idle_ms() {
    awk '/^cpu / { printf "%.0f\n", 10 * ($5 + $6) }' /proc/stat
}

# Prints the planner's actions since the last call, and fails if there are none.
has_acted() {
    cat "$NODES"/node-*.log | sed -n 's/ .*\(the planner started an action\|commits are slow;\)//p' | sort >"$NODES/actions"
    touch "$NODES/printed"
    comm -23 "$NODES/actions" "$NODES/printed" | grep . >&2 && mv "$NODES/actions" "$NODES/printed"
}

# Adds nodes under a workload, and keeps it running until nothing has changed for a while.
#   settle ROW NODES
settle() {
    local began="$SECONDS" changed idle
    idle="$(idle_ms)"
    exec_load drover "$1" $((SETTLE + 600)) "$2" >/dev/null &
    HELPERS=("$!")
    while ((${#PIDS[@]} < $2)); do add_node; done
    changed="$SECONDS"
    while ((SECONDS - changed < REST && changed - began <= SETTLE)); do
        sleep 2
        kill -0 "${HELPERS[0]}" || die "the load generator has failed"
        ! has_acted && is_at_rest || changed="$SECONDS"
    done
    LAYOUT[$1:$2]="$(data_groups)"
    ((changed - began <= SETTLE)) || LAYOUT[$1:$2]+=", not settled"
    say "$1, $2 nodes: the last change came after $((changed - began)) s; data groups: ${LAYOUT[$1:$2]}"
    # With under a fifth of a core idle, no node has CPU to spare, and the planner stops.
    (($(idle_ms) - idle > 200 * (SECONDS - began))) || echo "warning: the machine is full, so the quotas are not the limit" >&2
    { drover route hot --limit 1000 && drover group list && drover balance plan; } >&2 || true
    stop_helpers
}

run_drover() {
    local size row
    for row in $ROWS; do
        choose_times drover "$row"
        POLICY="$ROW_POLICY" start_planned
        fill drover
        eventually drover balance pause
        [[ "$AGED" != true || ! -v "AGE_SECONDS[$row]" ]] || generate drover "$row" "${AGE_SECONDS[$row]}" >/dev/null
        [[ "$(data_groups)" == 1 ]] || die "the planner split the only group before the first measurement"
        measure drover "$row" base
        eventually drover balance resume
        for size in $SIZES; do
            settle "$row" "$size"
            measure drover "$row"
            ! has_acted || [[ "${LAYOUT[$row:$size]}" == *settled ]] || LAYOUT[$row:$size]+=", not settled"
        done
        remove_nodes
    done
}

run_etcd() {
    local size row
    choose_times etcd put
    for size in $SIZES; do
        start_etcd "$size"
        # shellcheck disable=SC2034  # Exported by cluster.sh.
        DROVER_ENDPOINTS="$(seq -s , -f '127.0.0.1:%.0f' 12471 $((12470 + size)))"
        fill etcd
        for row in get put; do ! has_row "$row" || measure etcd "$row"; done
        remove_nodes
    done
}

# Prints Drover's rate at a size, divided by that of three nodes and one group.
#   gain ROW NODES
gain() {
    ratio "$(median "drover-$1:$2.per_second")" "$(median "drover-$1:base.per_second")"
}

print_table() {
    local row size etcd against=""
    ! "$WITH_ETCD" || against=", against $(etcd_version)"
    begin_table growth Workload Nodes "etcd, per second" "Drover, per second" Gain "Data groups"
    for row in $ROWS; do
        printf '| %s | 3 | – | %s | 1.00 | 1, with the planner paused |\n' "${LABELS[$row]^}" "$(cell "drover-$row:base.per_second" 0)"
        for size in $SIZES; do
            etcd="$(cell "etcd-$row:$size.per_second" 0)"
            printf '| %s | %s | %s | %s | %.2f | %s |\n' "${LABELS[$row]^}" "$size" "${etcd:-–}" \
                "$(cell "drover-$row:$size.per_second" 0)" "$(gain "$row" "$size")" "${LAYOUT[$row:$size]}"
        done
    done
    end_table "Median (range) of $ROUNDS measurements on one cluster for each workload, with $(ratio "$MILLICORES" 1000) cores per node$against."
}

print_headline() {
    local row size columns=("3 nodes, one group")
    for size in $SIZES; do columns+=("$size nodes"); done
    begin_table "growth headline" "requests per second" "${columns[@]}"
    for row in $ROWS; do
        printf '| %s |' "${LABELS[$row]}"
        for size in base $SIZES; do printf ' %s |' "$(cell "drover-$row:$size.per_second" 0 | cut -d ' ' -f 1)"; done
        echo
    done
    end_table "Medians of $ROUNDS measurements on a new cluster for each workload, with $(ratio "$MILLICORES" 1000) cores per node."
}

report_marks() {
    local row size mark
    for row in $ROWS; do
        for size in $SIZES; do
            mark=0.9
            ((size < 9)) || mark="${MARKS[$row]}"
            awk -v gain="$(gain "$row" "$size")" -v mark="$mark" 'BEGIN { exit gain < mark }' ||
                echo "warning: ${LABELS[$row]} on $size nodes miss the mark of $mark times three nodes with one group" >&2
        done
    done
}

check_rows
[[ "$SIZES " =~ ^(3 )?(4 )?(5 )?(6 )?(7 )?(8 )?(9 )?$ ]] || die "SIZES must ascend from 3 to at most 9"
((${SIZES##* } * MILLICORES <= 500 * $(nproc))) || die "the nodes would leave the clients under half of the CPUs; lower MILLICORES"
[[ "$WITH_ETCD $AGED" =~ ^(true|false)\ (true|false)$ ]] || die "WITH_ETCD and AGED must be true or false"
has_row get || has_row put || WITH_ETCD=false
! "$WITH_ETCD" || scripts/setup --etcd
create_cgroups "${SIZES##* }"
run_drover
! "$WITH_ETCD" || run_etcd
print_table
print_headline
report_marks
check_failures
