# Gives each node a CPU quota of $MILLICORES, in cgroups of version 1 or 2 that last as long as the benchmark.
# shellcheck shell=bash

# A node that has used its quota stops for the rest of the period. The usual 100 ms would dominate every latency.
PERIOD_US="${PERIOD_US:-20000}"
CGROUP_PARENT="${CGROUP_PARENT:-$([[ -e /sys/fs/cgroup/cgroup.controllers ]] && echo /sys/fs/cgroup || echo /sys/fs/cgroup/cpu)}"
CGROUP="$CGROUP_PARENT/${WORK##*/}"

#   create_cgroups NODES
create_cgroups() {
    local n
    mkdir "$CGROUP" || die "cannot create a cgroup; run as root, or set CGROUP_PARENT to one that is delegated to you"
    trap 'clean_up; find "$CGROUP" -depth -type d -exec rmdir {} +' EXIT
    [[ ! -e "$CGROUP/cgroup.subtree_control" ]] || echo +cpu >"$CGROUP/cgroup.subtree_control" ||
        die "the cpu controller is not enabled in $CGROUP_PARENT/cgroup.subtree_control"
    for ((n = 1; n <= $1; n++)); do
        mkdir "$CGROUP/$n"
    done
    set_quota "$MILLICORES"
}

#   set_quota MILLICORES
set_quota() {
    local directory quota_us=$(($1 * PERIOD_US / 1000))
    ((quota_us >= 1000)) || die "the kernel allows no quota below 1 ms per period; raise MILLICORES or PERIOD_US"
    for directory in "$CGROUP"/*/; do
        if [[ -e "$directory/cpu.max" ]]; then
            echo "$quota_us $PERIOD_US" >"$directory/cpu.max"
        else
            echo "$PERIOD_US" >"$directory/cpu.cfs_period_us"
            echo "$quota_us" >"$directory/cpu.cfs_quota_us"
        fi
    done
}

# Replaces the one in cluster.sh. Drover sizes its threads by the quota, and Go has to be told.
exec_node() {
    echo "$BASHPID" >"$CGROUP/$1/cgroup.procs"
    GOMAXPROCS=$(((MILLICORES + 999) / 1000)) exec "${@:2}"
}
