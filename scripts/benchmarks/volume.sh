# Loads more data than one group holds into three nodes at default settings. The planner splits it, a node is lost and
# replaced, and a backup is restored into a new cluster. Until then, a client writes, reads and watches other keys.
#
#   CHART=target/volume.svg
#   MEGABYTES=12000    total size of the values, which have 1,000 bytes and compress about threefold
#   STREAMS=1          places in the key range at which rows are inserted; with more, a split copies half of a group
#   POLICY=""          for a trial with MEGABYTES=200: "group_bytes=130MB dead_after=10s"
#   MINUTES=...        time limit; 15, and 6 more for each GB

# shellcheck shell=bash

CHART="${CHART:-target/volume.svg}"
MEGABYTES="${MEGABYTES:-12000}"
STREAMS="${STREAMS:-1}"
POLICY="${POLICY:-}"
[[ "$MEGABYTES $STREAMS" =~ ^[1-9][0-9]*\ [1-9][0-9]*$ ]] || die "MEGABYTES and STREAMS must be positive whole numbers"
KEYS=$((MEGABYTES * 1000))
# A request that starts this close to the kill may fail.
KILL_SECONDS=5
source "$ROOT/scripts/benchmarks/planned.sh"

# Three replicas and the backup take a third of the size each. The rest is for compactions, Raft logs and the reserve.
check_disk() {
    local free needed=$((MEGABYTES * (STREAMS > 1 ? 18 : 15) / 10 + (MEGABYTES < 2000 ? 2 * MEGABYTES : 4000) + 1500))
    free="$(df --output=avail -B 1000000 "$WORK" | tail -n 1)"
    ((free >= needed)) || die "this needs $needed MB in $WORK, and $((free)) MB are free; set BENCH_DIR or lower MEGABYTES"
}

#   load_rows FROM TO
load_rows() {
    head -c $((300 * ($2 - $1))) /dev/urandom | base64 -w 400 |
        awk -v n="$1" -v streams="$STREAMS" -v keys="$KEYS" '{
            printf "bench/%012.0f\t%s%s%s\n", n % streams * keys + int(n / streams), $0, $0, substr($0, 1, 200); n++ }' |
        "$DROVER" load --format tsv - >&2
}

wait_until() {
    until "$@"; do sleep 2; done
}

# Prints the median p99 of gets of one key, in ms. First waits up to two minutes for compactions to end.
cached_p99() {
    local n before
    for ((n = 0; n < 60; n++)); do
        before="$(cpu_ms "${PIDS[@]}")"
        sleep 2
        (($(cpu_ms "${PIDS[@]}") - before > 500)) || break
    done
    for n in 1 2 3 4 5; do
        query 'select(.missed == 0).by_request.get.p99_us / 1000' bench --mix get --keys 1 --no-prefill --clients 16 \
            --seconds 2 --warm-up 200ms || exit
    done | spread | cut -d ' ' -f 1
}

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

# Fails unless the watch has delivered each acknowledged write once and in order.
stop_client() {
    touch "$WORK/stop"
    wait "${HELPERS[1]}"
    eventually grep -q "\"$(tail -n 1 "$WORK/written")\"" "$WORK/events"
    stop_helpers
    jq -r .key "$WORK/events" | grep -xFf "$WORK/written" | cmp - "$WORK/written" || die "the watch's events differ from the writes"
}

is_split() {
    (($(data_groups) > 1)) && is_at_rest
}

# Kills the leader of the watched keys, deletes its directory, and starts an empty node.
lose_node() {
    LOST="$(leader_of "$(query '.routes[-1].group' route list)")"
    KILLED_AT="$EPOCHSECONDS"
    { kill -KILL "${PIDS[LOST - 1]}" && wait "${PIDS[LOST - 1]}"; } 2>/dev/null || true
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
    found_cluster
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
    local began="$SECONDS" disk memory
    say "$1"
    "${@:2}"
    kill -0 "${PIDS[@]}" || die "a node has exited: $(tail -n 5 "$NODES"/node-*.log)"
    # Files vanish while they are counted.
    disk="$({ du -sm "$NODES"/node-*/ 2>/dev/null || true; } | cut -f 1 | sort -n | tail -n 1)"
    memory="$(peak_mib | tr ' ' '\n' | sort -n | tail -n 1)"
    echo "$1;$((SECONDS - began));$(data_groups);$disk;$memory" | tee -a "$WORK/steps" >&2
}

check_disk
((MEGABYTES > 8600)) || [[ "$POLICY" == *group_bytes=* ]] || die "one group holds $MEGABYTES MB; set a lower group_bytes in POLICY"
mkdir -p "$(dirname "$CHART")"
limit_time $((60 * ${MINUTES:-(15 + 6 * MEGABYTES / 1000)}))
found_cluster
start_client
run_step "Load $(ratio "$MEGABYTES" 10000) GB" load_rows 0 $((KEYS / 10))
SMALL_P99="$(cached_p99)"
run_step "Load up to $(ratio "$MEGABYTES" 1000) GB" load_rows $((KEYS / 10)) "$KEYS"
run_step "Finish the split" wait_until is_split
LARGE_P99="$(cached_p99)"
say "the p99 of a cached key went from $SMALL_P99 to $LARGE_P99 ms"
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

printf '%s CPUs, %s; %s.\n\n' "$(nproc)" "$(processor)" "${POLICY:-default settings}"
printf '| Step | Seconds | Data groups | Disk per node, MiB | Peak memory per node, MiB |\n|---|---:|---:|---:|---:|\n'
sed 's/;/ | /g; s/.*/| & |/' "$WORK/steps"
printf '\nThe node was replaced within %s s of the kill. The backup has %s MB. The watch delivered all %s writes.\n' \
    "$REPAIR_SECONDS" "$(du -s -B 1000000 "$WORK/backups" | cut -f 1)" "$(wc -l <"$WORK/written")"
print_marks_header
print_mark "Peak memory of any node, MiB" "$(cut -d ';' -f 5 "$WORK/steps" | sort -n | tail -n 1)" "x < 1024"
print_mark "Client errors outside the kill" \
    "$(awk -v at="$KILLED_AT" -v s="$KILL_SECONDS" '$1 < at - s || $1 > at + s' "$WORK/errors" | wc -l)" "x == 0"
print_mark "A cached key's p99, $LARGE_P99 ms ÷ $SMALL_P99 ms with a tenth of the data" "$(ratio "$LARGE_P99" "$SMALL_P99")" "x <= 2"
cut -d ';' -f 1,4,5 "$WORK/steps" | bar_chart "MiB on the largest node after each step" "Disk;Peak memory" >"$CHART"
