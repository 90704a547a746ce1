# Compares `drover load` in two builds. Each loads the same shuffled CSV file into three fresh nodes of its own build,
# and the second then loads ten times the rows. Prints a Markdown table of rows a second and the loader's peak memory.
#
#   ROUNDS=3          pairs of runs; the order alternates, so that drift affects both builds
#   ROWS=100000   VALUE_BYTES=100   GROUPS_OF_DROVER=3

# shellcheck shell=bash

ROUNDS="${ROUNDS:-3}"
ROWS="${ROWS:-100000}"
VALUE_BYTES="${VALUE_BYTES:-100}"

# Writes $WORK/ROWS.csv, with random values.
generate() {
    random_rows "$1" "$VALUE_BYTES" | shuf >"$WORK/$1.csv"
}

# Measures one build on a fresh cluster, prints a table row and writes the time to $WORK/NAME.seconds.
run() {
    local name="$1" rows="${2:-$ROWS}" seconds kib
    local drover=("${BUILDS[$name]}" --timeout 60s)
    start_drover "${BUILDS[$name]}" "$name" "$GROUPS_OF_DROVER" "$rows"
    timed "${drover[@]}" load "$WORK/$rows.csv"
    [[ "$("${drover[@]}" kv count)" == "$rows" ]] || die "${BUILDS[$name]} did not store $rows rows"
    read -r seconds _ kib <"$WORK/time"
    echo "$seconds" >"$WORK/$name.seconds"
    printf '| %s | %d | %s | %.0f | %.1f |\n' "$name" "$rows" "$seconds" "$(ratio "$rows" "$seconds")" "$(ratio "$kib" 1024)"
    remove_nodes
}

generate "$ROWS"
generate $((ROWS * 10))
printf 'Three nodes on loopback, %s data groups, %s CPUs, %s-byte values.\n\n' "$GROUPS_OF_DROVER" "$(nproc)" "$VALUE_BYTES"
printf '| build | rows | seconds | rows/s | peak MiB |\n|---|---:|---:|---:|---:|\n'
for ((round = 1; round <= ROUNDS; round++)); do
    in_turn "$round" run before after
    printf '%.2f\n' "$(ratio "$(<"$WORK/before.seconds")" "$(<"$WORK/after.seconds")")" >>"$WORK/ratios"
done
run after $((ROWS * 10))
printf '\nrows a second, after ÷ before, in each pair: %s\n' "$(paste -s -d ' ' "$WORK/ratios")"
