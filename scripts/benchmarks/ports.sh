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

print_rate() {
    print_row "$1.per_second" 0 "$2, per second"
    print_row "$1.p99_ms" 1 "– p99, ms"
}
