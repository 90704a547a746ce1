# Compares Drover with etcd at default settings. Each runs in turn on three nodes, over loopback and on the same disk,
# driven by `drover bench`. Prints the table of docs/reference/benchmarks.md.
#
#   CHART=FILE         also draw the rates as an SVG chart
#   ROUNDS=3           fresh clusters per system; the table has the medians
#   SECONDS_EACH=3     duration of each measurement; concurrent puts run five times as long
#   ROWS="put:1 ..."   MIX:CLIENTS for `drover bench`, or watch:WATCHERS
#   KEYS=100000   VALUE_BYTES=256   GROUPS_OF_DROVER=3

# shellcheck shell=bash

ROUNDS="${ROUNDS:-3}"
SECONDS_EACH="${SECONDS_EACH:-3}"
ROWS="${ROWS:-$(echo {get,put}:{1,64} ycsb-{a..f}:64 bank:64 watch:{1,10000})}"
KEYS="${KEYS:-100000}"
VALUE_BYTES="${VALUE_BYTES:-256}"

# Waits until the cluster accepts a write.
wait_for() {
    local target="$1" endpoints="$2"
    eventually "$DROVER" --endpoints "$endpoints" --timeout 2s bench --target "$target" --clients 1 --keys 1 \
        --seconds 1 --warm-up 1ms
}

# Measures every row, and appends each figure to $WORK/results/COLUMN-ROW.FIGURE. Then removes the cluster.
#   measure TARGET ENDPOINTS METRICS COLUMN...
measure() {
    local target="$1" bench=("$DROVER" --endpoints "$2" --json bench) metrics="$3" row column options seconds
    local data=(--keys "$KEYS" --value-bytes "$VALUE_BYTES") report="$WORK/report.json"
    wait_for "$target" "$2"
    "${bench[@]}" --target "$target" "${data[@]}" --mix get --seconds 1 --warm-up 1ms >/dev/null
    for row in $ROWS; do
        # A short run of puts would depend on whether a memtable flush falls into it.
        seconds="$SECONDS_EACH"
        [[ "$row" != put:* || "$row" == put:1 ]] || seconds=$((5 * SECONDS_EACH))
        for column in "${@:4}"; do
            case "$column:$row" in
            etcd:bank* | etcd:txn* | unary:bank* | unary:txn* | unary:watch*) continue ;;
            *:watch:*) options=(watch --watchers "${row#*:}") ;;
            *) options=(--client "${column/etcd/unary}" --mix "${row%:*}" --clients "${row#*:}" "${data[@]}" --no-prefill --warm-up 500ms) ;;
            esac
            "${bench[@]}" "${options[@]}" --target "$target" --seconds "$seconds" --metrics "$metrics" >"$report"
            largest_of per_second "$report" >>"$WORK/results/$column-$row.rate"
            milliseconds "$(largest_of p99_us "$report")" >>"$WORK/results/$column-$row.p99"
            largest_of node_cpu_us "$report" >>"$WORK/results/$column-$row.cpu"
            say "$column, $row: $(largest_of per_second "$report") requests/s"
        done
    done
    remove_nodes
}

# Prints nothing for a figure that was not measured.
median() {
    [[ ! -s "$WORK/results/$1" ]] || spread <"$WORK/results/$1" | cut -d ' ' -f 1
}

print_table() {
    local row column rate etcd
    echo "| Workload | Clients | etcd | Drover, unary | ÷ etcd | Drover, Rust client | ÷ etcd |"
    echo "|---|---:|---:|---:|---:|---:|---:|"
    for row in $ROWS; do
        printf '| %s | %s |' "${row%:*}" "${row#*:}"
        etcd="$(median "etcd-$row.rate")"
        for column in etcd unary native; do
            rate="$(median "$column-$row.rate")"
            [[ -z "$rate" ]] || printf ' %.0f (%.1f, %.0f)' "$rate" "$(median "$column-$row.p99")" "$(median "$column-$row.cpu")"
            printf ' |'
            [[ "$column" != etcd ]] || continue
            [[ -z "$rate" || -z "$etcd" || "$row" == watch:* ]] || printf ' %.1f' "$(ratio "$rate" "$etcd")"
            printf ' |'
        done
        echo
    done
}

# Draws three bars for each row that all three columns have.
print_chart() {
    local row
    for row in $ROWS; do
        echo "${row/:/ } $(median "etcd-$row.rate") $(median "unary-$row.rate") $(median "native-$row.rate")"
    done | awk '
        function bar(x, y, width, column, label) {
            printf "<rect x=\"%d\" y=\"%d\" width=\"%.1f\" height=\"12\" fill=\"%s\"/>", x, y, width, colours[column]
            printf "<text x=\"%d\" y=\"%d\">%s</text>\n", x + width + 5, y + 10, label
        }
        NF == 5 {
            names[++rows] = $1 ", " $2 ($2 == 1 ? " client" : " clients")
            for (c = 1; c <= 3; c++) if ((rates[rows, c] = $(c + 2)) > most) most = $(c + 2)
        }
        END {
            split("#999999 #56b4e9 #0072b2", colours)
            split("etcd;Drover, unary;Drover, Rust client", columns, ";")
            printf "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"720\" height=\"%d\"", 40 + 50 * rows
            print " font-family=\"sans-serif\" font-size=\"12\"><rect width=\"100%\" height=\"100%\" fill=\"white\"/>"
            print "<text x=\"10\" y=\"20\" font-weight=\"bold\">Requests/s</text>"
            for (c = 1; c <= 3; c++) bar(130 * c, 10, 12, c, columns[c])
            for (r = 1; r <= rows; r++) {
                printf "<text x=\"10\" y=\"%d\">%s</text>\n", 50 * r + 13, names[r]
                for (c = 1; c <= 3; c++) bar(130, 50 * r + 13 * c - 23, 530 * rates[r, c] / most, c, sprintf("%.0f", rates[r, c]))
            }
            print "</svg>"
        }'
}

scripts/setup --etcd
mkdir -p "$WORK/results"

for ((round = 1; round <= ROUNDS; round++)); do
    start_etcd
    measure etcd "$PORT_NODES" "$PORT_NODES" etcd
    start_drover "$DROVER" drover "$GROUPS_OF_DROVER" "$KEYS"
    measure drover "$DROVER_NODES" "$DROVER_METRICS" unary native
done

printf '%s CPUs, %s; %s. Cells show requests/s (p99 in ms, CPU of all nodes per request in µs).\n\n' \
    "$(nproc)" "$(processor)" "$(etcd --version | sed -n 1p)"
print_table
[[ -z "${CHART:-}" ]] || print_chart >"$CHART"
