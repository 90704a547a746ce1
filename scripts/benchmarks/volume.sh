# Loads more data than one group holds into three nodes at default settings. The planner splits it, a node is lost and
# replaced, and a backup is restored into a new cluster. Until then, a client writes, reads and watches other keys.
# `scripts/bench volume groups` is a second run, with many groups and a slow disk.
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
source "$ROOT/scripts/benchmarks/planned.sh"
source "$ROOT/scripts/benchmarks/steps.sh"

# Three replicas and the backup take a third of the size each. The rest is for compactions, Raft logs and the reserve.
DISK_MB=$((MEGABYTES * (STREAMS > 1 ? 18 : 15) / 10 + (MEGABYTES < 2000 ? 2 * MEGABYTES : 4000) + 1500))

# Prints the median p99 of gets of one key, in ms.
cached_p99() {
    local n
    wait_for_compactions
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

check_size "$DISK_MB"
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
run_step "Lose a node" lose_node "$(leader_of "$(query '.routes[-1].group' route list)")"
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

print_steps
printf '\nThe node was replaced within %s s of the kill. The backup has %s MB. The watch delivered all %s writes.\n' \
    "$REPAIR_SECONDS" "$(du -s -B 1000000 "$WORK/backups" | cut -f 1)" "$(wc -l <"$WORK/written")"
print_step_marks
print_mark "A cached key's p99, $LARGE_P99 ms ÷ $SMALL_P99 ms with a tenth of the data" "$(ratio "$LARGE_P99" "$SMALL_P99")" "x <= 2"
cut -d ';' -f 1,4,5 "$WORK/steps" | bar_chart "MiB on the largest node after each step" "Disk;Peak memory" >"$CHART"
