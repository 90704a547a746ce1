# Records and summarizes measurements that repeat in rounds. A benchmark sets ROUNDS, and for some functions ALL_ROWS,
# ROWS and PEER, the other system.
# shellcheck shell=bash

# Holds SYSTEM-ROW.FIGURE, with one line for each round. A row's name may end with :VARIANT.
RESULTS="$WORK/results"
FAILED=()
mkdir "$RESULTS"

has_row() {
    [[ " $ROWS " == *" ${1%%[:.]*} "* ]]
}

check_rows() {
    local row
    for row in $ROWS; do
        [[ " $ALL_ROWS " == *" $row "* ]] || die "unknown row '$row'; the rows are: $ALL_ROWS"
    done
}

check_failures() {
    ((${#FAILED[@]} == 0)) || die "these measurements failed, with the errors above: ${FAILED[*]}"
}

# Divides the first KEYS keys of a keyspace evenly among the groups. It starts in the last group.
#   divide_keyspace NAME KEYS
divide_keyspace() {
    local n key route
    for ((n = 1; n < GROUPS_OF_DROVER; n++)); do
        key="$(printf 'bench/%012d' $(($2 * n / GROUPS_OF_DROVER)))"
        route="$(last_of route <(drover --keyspace "$1" --json route list))"
        eventually drover --keyspace "$1" route move "$route" --from "$key" --to-group $((n + 1)) --max-pause 10s --wait
    done
}

# Prints how long to read before measuring. Rows of gets need a few reads of each key, which fill the nodes' caches.
warm_seconds() {
    if [[ "$ROWS" == *get* ]]; then echo "${WARM_SECONDS:-$((1 + KEYS / 7000))}"; else echo 1; fi
}

# Runs a load generator, and keeps the figures of its report.
#   record SYSTEM-ROW COMMAND...
record() {
    local report="$WORK/report.json" figure
    if ! "${@:2}" >"$report"; then
        FAILED+=("$1")
        return
    fi
    say "$1: $(<"$report")"
    for figure in per_second p50_ms p99_ms p50_us p99_us node_cpu_us lost; do
        ! grep -q "\"$figure\": *[0-9]" "$report" || largest_of "$figure" "$report" >>"$RESULTS/$1.$figure"
    done
}

# Like `record`, and also keeps the CPU time of all nodes for each request, as node_cpu_us.
record_cpu() {
    local from report="$WORK/report.json"
    from="$(cpu_ms "${PIDS[@]}")"
    record "$@"
    [[ ! -s "$report" ]] ||
        ratio $((1000 * ($(cpu_ms "${PIDS[@]}") - from))) "$(last_of count "$report")" >>"$RESULTS/$1.node_cpu_us"
}

# Prints the milliseconds of CPU time that all nodes use in a second, over $SECONDS_EACH seconds.
cpu_rate() {
    local from
    from="$(cpu_ms "${PIDS[@]}")"
    sleep "$SECONDS_EACH"
    ratio $(($(cpu_ms "${PIDS[@]}") - from)) "$SECONDS_EACH"
}

# Keeps that rate without clients as `empty`, and what a generator's idle clients add to it as `added`. The generator
# prints a line when they are ready, and they then get two seconds to settle.
#   record_idle SYSTEM-ROW COMMAND...
record_idle() {
    local empty busy
    wait_for_compactions
    empty="$(cpu_rate)"
    if busy="$("${@:2}" --seconds $((SECONDS_EACH + 3)) | { read -r && sleep 2 && cpu_rate && cat >&2; })"; then
        echo "$empty" >>"$RESULTS/$1.empty"
        awk "BEGIN { print $busy - $empty }" >>"$RESULTS/$1.added"
    else
        FAILED+=("$1")
    fi
}

is_complete() {
    [[ -s "$RESULTS/$1" && "$(wc -l <"$RESULTS/$1")" == "$ROUNDS" ]]
}

# Prints nothing unless every round has the result.
median() {
    ! is_complete "$1" || spread <"$RESULTS/$1" | cut -d ' ' -f 1
}

# Prints the median and range of a result, or nothing if it was not measured.
#   cell RESULT DECIMALS
cell() {
    if is_complete "$1"; then
        DECIMALS="$2" spread <"$RESULTS/$1"
    elif [[ " ${FAILED[*]} " == *" ${1%.*} "* ]]; then
        printf failed
    fi
}

# The same for the ratio of the second result to the first within each round.
ratio_cell() {
    if is_complete "$1" && is_complete "$2" && ! grep -qxE '0(\.0)?' "$RESULTS/$1"; then
        paste "$RESULTS/$1" "$RESULTS/$2" | awk '{ print $2 / $1 }' | DECIMALS=2 spread
    fi
}

#   print_setup PEER_VERSION
print_setup() {
    ((DELAY_MS == 0)) || set -- "$1; $DELAY_MS ms between nodes"
    printf '%s CPUs, %s; %s. Cells show the median (range) of %s rounds.\n' "$(nproc)" "$(processor)" "$1" "$ROUNDS"
}

#   print_header PEER_VERSION
print_header() {
    print_setup "$1"
    echo
    echo "| Measurement | $PEER | Drover | ÷ $PEER |"
    echo "|---|---:|---:|---:|"
}

# Prints a line of a table: two results, and the ratio of the second to the first within each round.
#   print_pair RESULT RESULT DECIMALS LABEL
print_pair() {
    echo "| $4 | $(cell "$1" "$3") | $(cell "$2" "$3") | $(ratio_cell "$1" "$2") |"
}

#   print_row ROW.FIGURE DECIMALS LABEL
print_row() {
    ! has_row "$1" || print_pair "$PEER-$1" "drover-$1" "$2" "$3"
}

#   print_idle ROW LABEL
print_idle() {
    local other="$PEER-$1.added" own="drover-$1.added"
    # A difference may be near zero or negative, so a ratio would mean nothing.
    ! has_row "$1" || echo "| $2: added CPU time, ms per second | $(cell "$other" 0) | $(cell "$own" 0) | |"
    print_row "$1.empty" 0 "– the nodes without them"
}

print_rate() {
    print_row "$1.per_second" 0 "$2, per second"
    print_row "$1.p99_ms" 1 "– p99, ms"
}
