# Records and summarizes measurements that repeat in rounds. A benchmark sets ROUNDS, and for some functions ALL_ROWS,
# ROWS and PEER, the other system.
# shellcheck shell=bash

have jq || die "jq is missing; install it with: apt-get install jq"

# Holds SYSTEM-ROW.FIGURE, with one line for each round. A row's name may end with :VARIANT.
RESULTS="$WORK/results"
FAILED=()
mkdir "$RESULTS"

# These print the last and the largest value of a numeric field in a JSON report.
last_of() {
    grep -o "\"$1\":[ ]*[0-9.eE+-]*" "$2" | tail -n 1 | sed 's/.*:[ ]*//'
}

largest_of() {
    grep -o "\"$1\":[ ]*[0-9.eE+-]*" "$2" | sed 's/.*:[ ]*//' | sort -g | tail -n 1
}

ratio() {
    awk -v a="$1" -v b="$2" 'BEGIN { print (b > 0 ? a / b : 0) }'
}

# Prints the median, minimum and maximum of the numbers on standard input, with DECIMALS digits after the point.
spread() {
    sort -g | awk -v f="%.${DECIMALS:-3}f" '{ n[NR] = $1 } END {
        m = NR % 2 ? n[(NR + 1) / 2] : (n[NR / 2] + n[NR / 2 + 1]) / 2
        printf f " (" f " to " f ")", m, n[1], n[NR] }'
}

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
    for figure in per_second p50_ms p99_ms p99_us node_cpu_us; do
        ! grep -q "\"$figure\": *[0-9]" "$report" || largest_of "$figure" "$report" >>"$RESULTS/$1.$figure"
    done
}

# Keeps a quotient as a result of this round.
#   keep RESULT DIVIDEND [DIVISOR]
keep() {
    [[ "$2" =~ ^[0-9][0-9.eE+-]*$ ]] || die "$1 was not measured"
    ratio "$2" "${3:-1}" >>"$RESULTS/$1"
    say "$1: $(tail -n 1 "$RESULTS/$1")"
}

# Like `record`, and also keeps the CPU time of all nodes for each request, as node_cpu_us.
record_cpu() {
    local from report="$WORK/report.json"
    from="$(cpu_ms "${PIDS[@]}")"
    record "$@"
    [[ ! -s "$report" ]] ||
        ratio $((1000 * ($(cpu_ms "${PIDS[@]}") - from))) "$(last_of count "$report")" >>"$RESULTS/$1.node_cpu_us"
}

is_complete() {
    [[ -s "$RESULTS/$1" && "$(wc -l <"$RESULTS/$1")" == "$ROUNDS" ]]
}

# Prints nothing unless every round has the result.
median() {
    ! is_complete "$1" || spread <"$RESULTS/$1" | cut -d ' ' -f 1
}

with_commas() {
    sed -E ':again; s/(^|[^0-9.])([0-9]+)([0-9]{3})/\1\2,\3/; t again'
}

# Prints the median and range of a result, or nothing if it was not measured.
#   cell RESULT DECIMALS
cell() {
    if is_complete "$1"; then
        DECIMALS="$2" spread <"$RESULTS/$1" | with_commas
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

# Starts a table. `scripts/bench publish` finds its place in the manual by the comment.
#   begin_table NAME COLUMN...
begin_table() {
    printf '<!-- bench: %s -->\n\n|' "$1"
    printf ' %s |' "${@:2}"
    printf '\n|---|'
    printf -- '---:|%.0s' "${@:3}"
    echo
}

# Ends a table with its conditions, the build, the date and the machine.
#   end_table CONDITIONS
end_table() {
    printf '\n%s\nMeasured on %s with %s, on %s CPUs (%s).\n\n<!-- /bench -->\n' "$1" "$(date -u +%F)" "$BUILD" \
        "$(nproc)" "$(sed -n '/^model name/ { s/^[^:]*: //p; q }' /proc/cpuinfo)"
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

# Prints a line of a table with one result.
#   print_single RESULT DECIMALS LABEL
print_single() {
    echo "| $3 | $(cell "$1" "$2") |"
}

print_rate() {
    print_row "$1.per_second" 0 "$2, per second"
    print_row "$1.p99_ms" 1 "– p99, ms"
}

etcd_version() {
    etcd --version | sed -n '1s/ Version://p'
}
