# Takes a cluster of planned.sh with $MEGABYTES of data through a split and the loss of a node, in measured steps.
# shellcheck shell=bash

# A request that starts this close to the kill may fail.
KILL_SECONDS=5

#   require_space DISK_MB
require_space() {
    local free
    free="$(df --output=avail -B 1000000 "$WORK" | tail -n 1)"
    ((free >= $1)) || die "this needs $1 MB in $WORK, and $((free)) MB are free; set BENCH_DIR or lower MEGABYTES"
}

#   check_size DISK_MB
check_size() {
    require_space "$1"
    ((MEGABYTES > 8600)) || [[ "$POLICY" == *group_bytes=* ]] || die "one group holds $MEGABYTES MB; set a lower group_bytes in POLICY"
}

wait_until() {
    until "$@"; do sleep 2; done
}

is_split() {
    (($(data_groups) > 1)) && is_at_rest
}

# Kills this node, deletes its directory, and starts an empty node.
lose_node() {
    LOST="$1"
    KILLED_AT="$EPOCHSECONDS"
    { kill -KILL "${PIDS[LOST - 1]}" && wait "${PIDS[LOST - 1]}"; } 2>/dev/null || true
    rm -rf "$NODES/node-$LOST"
    add_node
    unset "PIDS[LOST - 1]"
}

is_repaired() {
    is_replicated && query "all(.groups[].replicas[]; .node != $LOST)" group list >/dev/null
}

largest_disk_mib() {
    # Files vanish while they are counted.
    { du -sm "$NODES"/node-*/ 2>/dev/null || true; } | cut -f 1 | sort -n | tail -n 1
}

# Runs a step. Records its seconds, the data groups, and the most disk space and peak memory of any node.
#   run_step LABEL COMMAND...
run_step() {
    local began="$SECONDS" disk memory
    say "$1"
    "${@:2}"
    kill -0 "${PIDS[@]}" || die "a node has exited: $(tail -n 5 "$NODES"/node-*.log)"
    disk="$(largest_disk_mib)"
    memory="$(peak_mib | tr ' ' '\n' | sort -n | tail -n 1)"
    echo "$1;$((SECONDS - began));$(data_groups);$disk;$memory" | tee -a "$WORK/steps" >&2
}

print_steps() {
    printf '%s CPUs, %s; %s.\n\n' "$(nproc)" "$(processor)" "${POLICY:-default settings}"
    printf '| Step | Seconds | Data groups | Disk per node, MiB | Peak memory per node, MiB |\n|---|---:|---:|---:|---:|\n'
    sed 's/;/ | /g; s/.*/| & |/' "$WORK/steps"
}

# $WORK/errors has the start time of each failed request.
print_step_marks() {
    print_marks_header
    print_mark "Peak memory of any node, MiB" "$(cut -d ';' -f 5 "$WORK/steps" | sort -n | tail -n 1)" "x < 1024"
    print_mark "Client errors outside the kill" \
        "$(awk -v at="$KILLED_AT" -v s="$KILL_SECONDS" '$1 < at - s || $1 > at + s' "$WORK/errors" | wc -l)" "x == 0"
}
