# Loads more data than one group holds into three nodes. The planner splits it, a node is lost and
# replaced, and a backup is restored into a new cluster. Until then, a client writes, reads and watches other keys.
# Needs 15 GB of disk.
#
#   MEGABYTES=12000    total size of the values, which have 1,000 bytes and compress about fivefold
#   POLICY="group_bytes=8GiB"    so that the data must split; for a trial with MEGABYTES=200: "group_bytes=130MB dead_after=10s"
#
# `scripts/bench volume BEFORE [AFTER]` instead compares two builds, each with its own command line. It measures sorted
# and shuffled loads, backups and restores with values of 1,000 and of 100 bytes, a repair, a move and splits.
#
#   MEGABYTES=1000                total size of the values, except for the splits
#   SPLIT_MEGABYTES="300 3000"    sizes of the groups that are split in half; a link needs 100 or more
#   ROWS="1000 100 split"         a selection; the repair and the move belong to 1000
#   ROUNDS=1                      pairs of runs; the order alternates

# shellcheck shell=bash

if [[ -n "${BEFORE:-}" ]]; then
    source "$ROOT/scripts/benchmarks/lib/bulk.sh"
    exit
fi

MEGABYTES="${MEGABYTES:-12000}"
POLICY="${POLICY:-group_bytes=8GiB}"
[[ "$MEGABYTES" =~ ^[1-9][0-9]*$ ]] || die "MEGABYTES must be a positive whole number"
KEYS=$((MEGABYTES * 1000))
# A request that starts this close to the kill may fail.
KILL_SECONDS=5
source "$ROOT/scripts/benchmarks/lib/results.sh"

# Writes and reads a new key twice a second. Records the acknowledged keys, and the start time of each failure.
probe() {
    local n began
    for ((n = 0; ; n++)); do
        began="$EPOCHSECONDS"
        { "$DROVER" put "probe/$n" "$n" >/dev/null && echo "probe/$n" >>"$WORK/written" &&
            [[ "$("$DROVER" get "probe/$n")" == "$n" ]]; } || echo "$began" >>"$WORK/errors"
        [[ ! -e "$WORK/stop" ]] || return 0
        sleep 0.5
    done
}

start_client() {
    touch "$WORK/errors"
    "$DROVER" --json watch --prefix probe/ --initial >"$WORK/events" &
    HELPERS=("$!")
    probe &
    HELPERS+=("$!")
}

# Fails unless the watch has delivered each acknowledged write once and in order, and only the kill has failed requests.
stop_client() {
    touch "$WORK/stop"
    wait "${HELPERS[1]}"
    eventually grep -q "\"$(tail -n 1 "$WORK/written")\"" "$WORK/events"
    stop_helpers
    jq -r .key "$WORK/events" | grep -xFf "$WORK/written" | cmp - "$WORK/written" || die "the watch's events differ from the writes"
    awk -v at="$KILLED_AT" -v s="$KILL_SECONDS" '$1 < at - s || $1 > at + s { exit 1 }' "$WORK/errors" ||
        die "requests failed outside the kill"
}

wait_until() {
    until "$@"; do sleep 2; done
}

is_split() {
    (($(data_groups) > 1)) && is_at_rest
}

# Kills the leader of the last route, deletes its directory, and starts an empty node.
lose_node() {
    LOST="$(query ".groups[] | select(.group == $(query '.routes[-1].group' route list)).leader" group list)"
    KILLED_AT="$EPOCHSECONDS"
    kill_node "$LOST"
    rm -rf "$NODES/node-$LOST"
    add_node
    unset "PIDS[LOST - 1]"
}

is_repaired() {
    is_replicated && query "all(.groups[].replicas[]; .node != $LOST)" group list >/dev/null
}

back_up() {
    drover backup create "$WORK/backups" >&2
}

restore() {
    start_planned
    drover restore "$WORK/backups" >&2
}

#   checksum FILE
checksum() {
    drover dump --prefix bench/ 2>"$WORK/out" | cksum >"$1" || die "$(<"$WORK/out")"
    grep -qw "$KEYS rows" "$WORK/out" || die "the cluster does not hold $KEYS rows: $(<"$WORK/out")"
}

# Runs a step. Records its seconds, the data groups, and the most disk space and peak memory of any node.
#   run_step LABEL COMMAND...
run_step() {
    local began="$SECONDS" disk
    say "$1"
    "${@:2}"
    kill -0 "${PIDS[@]}" || die "a node has exited: $(tail -n 5 "$NODES"/node-*.log)"
    # Files vanish while they are counted.
    disk="$({ du -sm "$NODES"/node-*/ 2>/dev/null || true; } | cut -f 1 | sort -n | tail -n 1)"
    echo "| $1 | $((SECONDS - began)) | $(data_groups) | $disk | $(peak_mib) |" | with_commas | tee -a "$WORK/steps" >&2
}

((MEGABYTES > 8600)) || [[ "$POLICY" == *group_bytes=* && "$POLICY" != *group_bytes=8GiB* ]] || die "one group holds $MEGABYTES MB; set a lower group_bytes in POLICY"
# Three replicas and the backup take a quarter of the size each. The rest is for compactions, Raft logs and the reserve.
require_space $((MEGABYTES + 3000))
start_planned
start_client
run_step Load load_rows "$KEYS"
run_step "Finish the split" wait_until is_split
run_step "Lose a node" lose_node
# These two run while the planner waits for dead_after.
run_step "Back up" back_up
run_step "Read all rows" checksum "$WORK/original"
run_step "Finish the repair" wait_until is_repaired
REPAIR_SECONDS=$((EPOCHSECONDS - KILLED_AT))
stop_client
remove_nodes
run_step "Restore" restore
run_step "Compare all rows" checksum "$WORK/restored"
cmp -s "$WORK/original" "$WORK/restored" || die "the restored rows differ from the original ones"

begin_table volume Step Seconds "Data groups" "Disk per node, MiB" "Peak memory per node, MiB"
cat "$WORK/steps"
end_table "One run with $(ratio "$MEGABYTES" 1000) GB that compress about fivefold. The node was replaced within $REPAIR_SECONDS s of the kill."
