# Shows what many groups and a slow disk cost, as ratios within one run on three nodes. Only `gets` runs BEFORE.
#
#   PARTS="puts gets idle"
#     puts    CPU time per put with PUT_GROUPS=200 data groups, against 30
#     gets    gets of AFTER against BEFORE, from 100 MB in one group with a block cache of 16 MiB
#     idle    idle CPU time, and the time to serve after a kill, with IDLE_GROUPS=100 data groups against two
#   ROUNDS=3          samples of each figure; `puts` and `gets` alternate fresh clusters
#   SECONDS_EACH=4    duration of each sample of requests
#   IDLE_SECONDS=10   duration of each idle sample, and of the pause before the first and before each kill
#   READ_US=2000      delay of each read from the slow disk

# shellcheck shell=bash

source "$ROOT/scripts/benchmarks/samples.sh"
PARTS="${PARTS:-puts gets idle}"
PUT_GROUPS="${PUT_GROUPS:-200}"
IDLE_GROUPS="${IDLE_GROUPS:-100}"
require_positive PUT_GROUPS IDLE_GROUPS
[[ "$PARTS " =~ ^((puts|gets|idle)\ +)+$ ]] || die "PARTS must list some of puts, gets and idle"

puts_with() {
    start_case "$1 groups" "$DROVER" "$1" 100000
    write_all_groups
    sample_requests Puts put "$KEYS"
}

compare_puts() {
    for ((round = 1; round <= ROUNDS; round++)); do
        in_turn "$round" puts_with 30 "$PUT_GROUPS"
    done
    print_comparison "30 groups" "$PUT_GROUPS groups"
}

gets_of() {
    start_case "$1" "${BUILDS[$1]}" 1 100000
    load_rows 0 "$KEYS"
    wait_for_compactions
    sample_gets
}

compare_gets() {
    local NODE_ENV=(DROVER_STORAGE_BLOCK_CACHE_BYTES=16MiB DROVER_STORAGE_WRITE_BUFFER_BYTES=8MiB)
    allow_slow_reads
    for ((round = 1; round <= ROUNDS; round++)); do
        in_turn "$round" gets_of before after
    done
    print_comparison before after
}

compare_idle() {
    local groups
    for groups in 2 "$IDLE_GROUPS"; do
        start_case "$groups groups" "$DROVER" "$groups" 100000
        write_all_groups
        sleep "$IDLE_SECONDS"
        repeat sample_idle
        sample_memory
        repeat sample_failover
    done
    print_comparison "2 groups" "$IDLE_GROUPS groups"
}

printf '%s CPUs, %s; %s rounds.\n' "$(nproc)" "$(processor)" "$ROUNDS"
for part in $PARTS; do
    "compare_$part"
done
