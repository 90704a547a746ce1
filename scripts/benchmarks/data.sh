# Shows how throughput depends on the amount of data. Loads each size into three fresh nodes with three data groups, and
# prints a Markdown table of requests/s (p99 in ms, CPU of all nodes per request in µs) for 64 clients.
#
#   SIZES="100000:256 1000000:256 1350000:1000"   KEYS:VALUE_BYTES; the last is ten times the block cache
#   SECONDS_EACH=5    duration of each measurement

# shellcheck shell=bash

REPORT="$WORK/report.json"

printf 'Cells show requests/s (p99 in ms, CPU of all nodes per request in µs).\n\n'
echo "| Keys | Value bytes | get | ycsb-c | ycsb-e | put | Peak MiB per node |"
echo "|---:|---:|---:|---:|---:|---:|---:|"
for size in ${SIZES:-100000:256 1000000:256 1350000:1000}; do
    keys="${size%:*}" bytes="${size#*:}"
    start_drover "$DROVER" node 3 "$keys"
    random_rows "$keys" "$bytes" >"$WORK/rows.csv"
    drover load "$WORK/rows.csv" >/dev/null
    row="| $keys | $bytes |"
    for mix in get ycsb-c ycsb-e put; do
        drover --json bench --mix "$mix" --keys "$keys" --value-bytes "$bytes" --no-prefill \
            --seconds "${SECONDS_EACH:-5}" --metrics "$DROVER_METRICS" >"$REPORT"
        row+="$(printf ' %.0f (%.1f, %.0f) |' "$(largest_of per_second "$REPORT")" \
            "$(milliseconds "$(largest_of p99_us "$REPORT")")" "$(largest_of node_cpu_us "$REPORT")")"
    done
    echo "$row$(peak_mib) |"
    remove_nodes
done
