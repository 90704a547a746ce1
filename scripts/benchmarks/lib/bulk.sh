# Compares how two builds handle bulk data, for `scripts/bench volume BEFORE`. Each step runs on idle nodes, and its CPU
# time includes the command line and the compactions that follow.
# shellcheck shell=bash

ALL_ROWS="1000 100 split"
ROWS="${ROWS:-$ALL_ROWS}"
ROUNDS="${ROUNDS:-1}"
MEGABYTES="${MEGABYTES:-1000}"
SPLIT_MEGABYTES="${SPLIT_MEGABYTES:-300 3000}"
source "$ROOT/scripts/benchmarks/lib/results.sh"

# Prints how many bytes the nodes have sent to the disk.
written_bytes() {
    local pid
    for pid in "${PIDS[@]}"; do cat "/proc/$pid/io"; done | awk '/^write_bytes/ { sum += $2 } END { printf "%.0f\n", sum }'
}

# Runs a command of $build, waits until the nodes are idle, and keeps what that cost.
#   measure ROW MEGABYTES COMMAND...
measure() {
    local result="$build-$1" TIMEFORMAT='%R %U %S' cpu written began seconds user system
    wait_for_compactions
    cpu="$(cpu_ms "${PIDS[@]}")"
    written="$(written_bytes)"
    began="$EPOCHREALTIME"
    { time "${@:3}" &>"$WORK/out"; } 2>"$WORK/time" || die "$result has failed: $(tail -n 5 "$WORK/out")"
    read -r seconds user system <"$WORK/time"
    wait_for_compactions
    keep "$result.seconds" "$seconds"
    keep "$result.rate" "$2" "$seconds"
    # The wait ends with two idle seconds.
    keep "$result.settled_rate" "$2" "$(awk "BEGIN { print $EPOCHREALTIME - $began - 2 }")"
    keep "$result.cpu" "$(awk "BEGIN { print $(cpu_ms "${PIDS[@]}") - $cpu + 1000 * ($user + $system) }")" "$2"
    keep "$result.written" $(($(written_bytes) - written)) 1000000
}

# Starts a cluster whose group 2 owns the first $keys keys. With two data groups, group 3 owns those above.
#   start_fresh GROUPS
start_fresh() {
    remove_nodes
    start_drover "$DROVER" node "$1" $((2 * keys))
    place_leaders
    # Files and links wait for the cluster version.
    eventually query '[.cluster_version] == ([.nodes[].version] | unique)' compat show
}

check_count() {
    [[ "$(drover kv count --prefix bench/)" == "$keys" ]] || die "$build does not hold $keys rows"
}

# Moves the upper half of the rows to group 3.
move_half() {
    drover route move "$(query '.routes[0].route' route list)" --from "$(printf 'bench/%012d' $((keys / 2)))" --to-group 3 \
        --max-pause 10s --wait
}

# Kills a follower of group 2, and measures the copy that replaces it.
measure_repair() {
    add_node
    kill_node 3
    unset 'PIDS[2]'
    measure repair "$MEGABYTES" "$DROVER" --timeout 1h group add-replica 2 4
}

# Measures one build with the files of $bytes-byte values.
measure_files() {
    local build="$1" DROVER="${BUILDS[$1]}"
    start_fresh 2
    measure "sorted-$bytes" "$MEGABYTES" drover load "$WORK/sorted.tsv"
    check_count
    measure "backup-$bytes" "$MEGABYTES" drover backup create "$WORK/backups"
    ((bytes != 1000)) || measure_repair

    start_fresh 2
    measure "restore-$bytes" "$MEGABYTES" drover restore "$WORK/backups"
    rm -r "$WORK/backups"
    # Group 3 has a route, so this move copies.
    ((bytes != 1000)) || measure move "$(ratio "$MEGABYTES" 2)" move_half
    check_count

    start_fresh 2
    measure "shuffled-$bytes" "$MEGABYTES" drover load "$WORK/shuffled.tsv"
    check_count
    remove_nodes
}

# Measures one build's split of a group of $size megabytes.
measure_split() {
    local build="$1" DROVER="${BUILDS[$1]}"
    start_fresh 1
    drover load "$WORK/sorted.tsv" >&2
    drover group create --nodes 1,2,3 >&2
    measure "split-$size" "$size" move_half
    # A build without links has no such field.
    query 'all(.jobs[]; .linked != false)' job list >/dev/null ||
        die "the split has copied its rows: $(grep -h 'cannot be linked' "$NODES"/node-*.log)"
    check_count
    remove_nodes
}

#   in_rounds FUNCTION
in_rounds() {
    local round
    for ((round = 1; round <= ROUNDS; round++)); do
        in_turn "$round" "$1" before after
    done
}

#   print_rates ROW LABEL
print_rates() {
    print_pair {before,after}"-$1.rate" 1 "$2, MB/s"
    print_pair {before,after}"-$1.settled_rate" 1 "– until the nodes are idle, MB/s"
    print_pair {before,after}"-$1.cpu" 1 "– CPU seconds per GB"
}

check_rows
for size in "$MEGABYTES" $SPLIT_MEGABYTES; do
    [[ "$size" =~ ^[1-9][0-9]*$ ]] || die "MEGABYTES and SPLIT_MEGABYTES must be positive whole numbers"
done
# Two input files, the sort's temporary files, the backup, and the replicas with their logs. A split has only one file.
require_space $((8 * MEGABYTES + 3000))
for size in $SPLIT_MEGABYTES; do
    ! has_row split || require_space $((3 * size + 3000))
done

for bytes in 1000 100; do
    has_row "$bytes" || continue
    keys=$((MEGABYTES * 1000000 / bytes))
    print_rows "$keys" "$bytes" >"$WORK/sorted.tsv"
    shuf "$WORK/sorted.tsv" >"$WORK/shuffled.tsv"
    in_rounds measure_files
    rm "$WORK"/{sorted,shuffled}.tsv
done
for size in $SPLIT_MEGABYTES; do
    has_row split || continue
    keys=$((size * 1000))
    print_rows "$keys" 1000 >"$WORK/sorted.tsv"
    in_rounds measure_split
done

echo "$MEGABYTES MB of values on three nodes. Rates count the values once. Median (range) of $ROUNDS rounds."
printf '\n| Measurement | Before | After | ÷ before |\n|---|---:|---:|---:|\n'
for bytes in 1000 100; do
    has_row "$bytes" || continue
    values="$(with_commas <<<"$bytes")-byte values"
    print_rates "restore-$bytes" "Restore, $values"
    print_rates "sorted-$bytes" "Sorted load, $values"
    print_rates "shuffled-$bytes" "Shuffled load, $values"
    print_rates "backup-$bytes" "Backup, $values"
done
if has_row 1000; then
    print_rates repair "Repair of one replica"
    print_rates move "Move with its cleanup"
fi
for size in $SPLIT_MEGABYTES; do
    has_row split || continue
    print_pair {before,after}"-split-$size.seconds" 2 "Split of $(with_commas <<<"$size") MB, seconds"
    print_pair {before,after}"-split-$size.written" 1 "– written by all nodes, MB"
done
