# Shows which costs grow with the amount of data. Three nodes with many groups take a tenth of the data, and three fresh
# ones all of it. Each cluster serves gets, puts and incremental backups from a slow disk, and then loses a node.
#
#   MEGABYTES=5000    total size of the values, which have 1,000 bytes and compress about threefold
#   DATA_GROUPS=200   each has a replica on every node
#   ROUNDS=3          samples of each figure; the load, the full backup and the repair run once
#   SECONDS_EACH=4    duration of each sample of requests
#   IDLE_SECONDS=10   duration of each idle sample, and of the pause before the first and before each kill
#   READ_US=2000      delay of each read from the slow disk
#   MINUTES=...       time limit; 15, and 6 more for each GB

# shellcheck shell=bash

source "$ROOT/scripts/benchmarks/samples.sh"
source "$ROOT/scripts/benchmarks/steps.sh"
MEGABYTES="${MEGABYTES:-5000}"
DATA_GROUPS="${DATA_GROUPS:-200}"
require_positive MEGABYTES DATA_GROUPS
((MEGABYTES >= 10)) || die "MEGABYTES must be at least 10"

#   sample_seconds LABEL COMMAND...
sample_seconds() {
    local began
    began="$(now_ms)"
    "${@:2}" >&2
    record "$1, s" $(($(now_ms) - began)) 1000
}

sample_incremental_backup() {
    drover put "$(printf 'bench/%012d' $((KEYS / 2)))" changed >/dev/null
    with_slow_reads sample_seconds "Incremental backup of one put from a slow disk" drover backup create "$NODES/backups" --incremental
    record "– MB of tables that the nodes read" "$(slow_reads bytes)" 1000000
}

replace_node() {
    drover balance set dead_after 10s
    lose_node 1
    wait_until is_repaired
}

# Three replicas and the backup take a third of the size each. The rest is for compactions, Raft logs and the reserve.
require_space $((MEGABYTES * 4 + 1500))
limit_time $((60 * ${MINUTES:-(15 + 6 * MEGABYTES / 1000)}))
allow_slow_reads
for megabytes in $((MEGABYTES / 10)) "$MEGABYTES"; do
    start_case "$megabytes MB" "$DROVER" "$DATA_GROUPS" $((megabytes * 1000))
    sample_seconds Load load_rows 0 "$KEYS"
    sample_seconds "Full backup" drover backup create "$NODES/backups"
    wait_for_compactions
    sleep "$IDLE_SECONDS"
    repeat sample_idle
    repeat sample_incremental_backup
    repeat sample_gets
    repeat sample_requests Puts put "$KEYS"
    with_slow_reads repeat sample_requests "Puts on a slow disk" put "$KEYS"
    sample_memory
    record "Disk space of the largest node, MiB" "$(largest_disk_mib)"
    repeat sample_failover
    sample_seconds "From the loss of a node until its replacement" replace_node
done

printf '%s CPUs, %s; %s data groups, %s rounds, slow reads take %s µs.\n' "$(nproc)" "$(processor)" "$DATA_GROUPS" "$ROUNDS" "$READ_US"
print_comparison "$((MEGABYTES / 10)) MB" "$MEGABYTES MB"
