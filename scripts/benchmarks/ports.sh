# What the benchmarks of the etcd and Redis ports share. They set ALL_ROWS, ROWS, ROUNDS and PEER, the other system.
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
    for figure in per_second p50_ms p99_ms lost; do
        ! grep -q "\"$figure\"" "$report" || largest_of "$figure" "$report" >>"$RESULTS/$1.$figure"
    done
}

is_complete() {
    [[ -s "$RESULTS/$1" && "$(wc -l <"$RESULTS/$1")" == "$ROUNDS" ]]
}

#   print_header PEER_VERSION
print_header() {
    printf '%s CPUs, %s; %s. Cells show the median (range) of %s rounds.\n\n' "$(nproc)" "$(processor)" "$1" "$ROUNDS"
    echo "| Measurement | $PEER | Drover | ÷ $PEER |"
    echo "|---|---:|---:|---:|"
}

# Prints a line of a table: two results, and the ratio of the second to the first within each round.
#   print_pair RESULT RESULT DECIMALS LABEL
print_pair() {
    local result
    printf '| %s |' "$4"
    for result in "$1" "$2"; do
        printf ' %s |' "$(is_complete "$result" && DECIMALS="$3" spread <"$RESULTS/$result" || echo failed)"
    done
    if is_complete "$1" && is_complete "$2" && ! grep -qxE '0(\.0)?' "$RESULTS/$1"; then
        printf ' %s' "$(paste "$RESULTS/$1" "$RESULTS/$2" | awk '{ print $2 / $1 }' | DECIMALS=2 spread)"
    fi
    echo ' |'
}

#   print_row ROW.FIGURE DECIMALS LABEL
print_row() {
    ! has_row "$1" || print_pair "$PEER-$1" "drover-$1" "$2" "$3"
}

print_rate() {
    print_row "$1.per_second" 0 "$2, per second"
    print_row "$1.p99_ms" 1 "– p99, ms"
}
