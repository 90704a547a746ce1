# Kills the timestamp oracle's leader with SIGKILL while one client writes, and reports the longest write for each
# `raft.preset`. The killed node leads no data group. Each kill has a fresh cluster.
#
#   ROUNDS=5   PRESETS="zone default regions"
#   SECONDS_EACH=6   how long the client writes; it must exceed the stall by a second

# shellcheck shell=bash

ROUNDS="${ROUNDS:-5}"
PRESETS="${PRESETS:-zone default regions}"
SECONDS_EACH="${SECONDS_EACH:-6}"
source "$ROOT/scripts/benchmarks/lib/results.sh"

measure() {
    local -x DROVER_RAFT_PRESET="$1"
    local report="$WORK/report.json" writer
    start_drover "$DROVER" drover 1 1
    eventually drover group transfer-leader 1 --to 1
    eventually drover group transfer-leader 2 --to 2
    "$DROVER" --timeout 20s --json bench --mix put --clients 1 --keys 1 --no-prefill --warm-up 1ms \
        --seconds "$SECONDS_EACH" >"$report" &
    writer="$!"
    HELPERS=("$writer")
    eventually drover kv get bench/000000000000
    # Vary the time since the last heartbeat.
    sleep "0.$((300 + RANDOM % 100))"
    kill -0 "$writer" || die "the writer ended before the kill; use a quieter machine"
    kill_node 1
    wait "$writer" || die "the writer failed: $(<"$report")"
    # shellcheck disable=SC2034  # Used by common.sh.
    HELPERS=()
    [[ "$(last_of failed "$report")" == 0 ]] || die "writes failed: $(<"$report")"
    # The report omits a write that outlasts the run, so its latencies must add up to the whole run.
    awk "BEGIN { exit $(last_of requests "$report") * $(last_of mean_us "$report") / 1e6 < $SECONDS_EACH - 0.2 }" ||
        die "writes did not resume in time with the preset $1; raise SECONDS_EACH"
    keep "$1" "$(largest_of max_us "$report")" 1000000
    remove_nodes
}

for ((round = 1; round <= ROUNDS; round++)); do
    for preset in $PRESETS; do
        measure "$preset"
    done
done

begin_table failover Preset "Write stall, s"
for preset in $PRESETS; do
    print_single "$preset" 2 "\`$preset\`"
done
end_table "Median (range) of $ROUNDS kills for each preset."
