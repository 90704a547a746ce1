# Restores one backup into new clusters of several sizes, with the same CPU quota for each node. Each cluster starts with
# one data group. The first round creates more, and later rounds reuse them under other prefixes.
# Prints a Markdown table. Needs the right to create cgroups.
#
#   BEFORE=FILE        also measure this older `drover` as the client of the same server build, with a new cluster for each round
#   SIZES="3 9"        numbers of nodes, from 3 to 9
#   MILLICORES=100     each node's quota; all nodes and the client must fit the machine
#   MEGABYTES=30       total size of the random values
#   POLICY=...         by default, group_bytes is three times that size, so the backup is placed like one of 2.9 GB
#   ROUNDS=3           more than 6 fill the groups of three nodes
#   VALUE_BYTES=4000   PERIOD_US=20000   CGROUP_PARENT=/sys/fs/cgroup

# shellcheck shell=bash

SIZES="${SIZES:-3 9}"
MILLICORES="${MILLICORES:-100}"
MEGABYTES="${MEGABYTES:-30}"
POLICY="${POLICY:-group_bytes=$((3 * MEGABYTES))MB}"
ROUNDS="${ROUNDS:-3}"
VALUE_BYTES="${VALUE_BYTES:-4000}"
ROWS=$((MEGABYTES * 1000000 / VALUE_BYTES))
[[ "$SIZES" =~ ^[3-9](\ [3-9])*$ ]] || die "SIZES must list numbers from 3 to 9"
[[ -z "${BEFORE:-}" ]] || BUILDS["before"]="$(program_path "$BEFORE")"
source "$ROOT/scripts/benchmarks/planned.sh"
source "$ROOT/scripts/benchmarks/quota.sh"

# Starts the nodes under a larger quota, to save time. Up to one core, it gives them the same threads.
fresh_cluster() {
    remove_nodes
    set_quota $(((MILLICORES + 999) / 1000 * 1000))
    found_cluster
    while ((${#PIDS[@]} < $1)); do add_node; done
    eventually is_at_rest
    set_quota "$MILLICORES"
}

# Prints the cluster's status about once a second.
sample_status() {
    while sleep 1; do drover --json status || true; done 2>/dev/null
}

# Prints the median number of data groups whose log grew from one sample to the next, after a time in milliseconds.
working_groups() {
    jq -s --argjson since "$1" '
        map(select([.nodes[].clock_unix_ms] | max > $since)
            | reduce (.nodes[].replicas[]? | select(.group_id != 1)) as $r
                ({}; .["\($r.group_id)"] |= ([., $r.last_log_index] | max)))
        | [range(1; length) as $n | .[$n - 1] as $old | .[$n] | to_entries | map(select(.value > $old[.key])) | length]
        | sort | .[length / 2 | floor] // empty' "$WORK/samples"
}

#   measure before|after PREFIX
measure() {
    local began first seconds kib delay out="$WORK/$1-$SIZE"
    sample_status >"$WORK/samples" &
    HELPERS+=("$!")
    began="$(date +%s%3N)"
    timed "${BUILDS[$1]}" --timeout 60s restore "$WORK/backups" --prefix bench/ --to-prefix "$2"
    stop_helpers
    if ! grep -qw "$ROWS rows" "$WORK/out" || grep -q 'could not' "$WORK/out"; then die "$(<"$WORK/out")"; fi
    read -r seconds _ kib <"$WORK/time"
    first="$(query '.commit_ts | split(".")[0]' get "${2}000000000000")"
    delay="$(ratio $((first - began)) 1000)"
    ratio "$MEGABYTES" "$seconds" >>"$out.rate"
    echo "$delay" >>"$out.delay"
    ratio "$MEGABYTES" "$(jq -n "$seconds - $delay")" >>"$out.writing"
    data_groups >>"$out.groups"
    working_groups "$first" >>"$out.working"
    echo $((kib / 1024)) >>"$out.memory"
    say "$1, $SIZE nodes: $seconds s, first row after $delay s, data replicas by node $(query \
        '[.groups[] | select(.group != 1).replicas[].node] | group_by(.) | map(length) | tojson' group list)"
}

create_cgroups 9
set_quota 1000
add_node
eventually drover hold list
random_rows "$ROWS" "$VALUE_BYTES" | tr , '\t' >"$WORK/rows.tsv"
drover load "$WORK/rows.tsv" >&2
drover backup create "$WORK/backups" >&2
for SIZE in $SIZES; do
    fresh_cluster "$SIZE"
    for ((round = 1; round <= ROUNDS; round++)); do measure after "$round/"; done
    [[ -n "${BEFORE:-}" ]] || continue
    for ((round = 1; round <= ROUNDS; round++)); do
        fresh_cluster "$SIZE"
        measure before "$round/"
    done
done

printf '%s MB in %s-byte values, %s millicores for each node, %s. Medians and ranges of %s rounds.\n\n' \
    "$MEGABYTES" "$VALUE_BYTES" "$MILLICORES" "$POLICY" "$ROUNDS"
echo "| Client | Nodes | MB/s, by round | Seconds to the first row, by round | MB/s from then on | Data groups | Working at once | Client's MiB |"
echo '|---|---:|---:|---:|---:|---:|---:|---:|'
for build in ${BEFORE:+before} after; do
    for SIZE in $SIZES; do
        printf '| %s | %s |' "$build" "$SIZE"
        for column in rate delay; do
            awk '{ printf "%s %.1f", (NR > 1 ? "," : ""), $1 } END { printf " |" }' "$WORK/$build-$SIZE.$column"
        done
        for column in writing:2 groups:0 working:0 memory:0; do
            file="$WORK/$build-$SIZE.${column%:*}"
            printf ' %s |' "$([[ -s "$file" ]] && DECIMALS="${column#*:}" spread <"$file" || echo 'too brief')"
        done
        echo
    done
done
