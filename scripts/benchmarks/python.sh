# Compares asyncio tasks with threads in the Python client, in about two minutes. Each runs in turn as one process with
# one client, against three nodes over loopback. Prints a Markdown table with the median and range of the rounds.
#
#   ROUNDS=5          pairs of runs; the order alternates, so that drift affects both
#   SECONDS_EACH=3    duration of each run, after a second of warm-up
#   MIXES="put get"   CLIENTS=64   KEYS=10000   VALUE_BYTES=256   GROUPS_OF_DROVER=3

# shellcheck shell=bash

ROUNDS="${ROUNDS:-5}"
SECONDS_EACH="${SECONDS_EACH:-3}"
CLIENTS="${CLIENTS:-64}"
KEYS="${KEYS:-10000}"
VALUE_BYTES="${VALUE_BYTES:-256}"
read -r -a mixes <<<"${MIXES:-put get}"

scripts/setup --python
"$CACHE/python/bin/pip" install --quiet --disable-pip-version-check --root-user-action ignore --no-index --no-deps \
    --no-build-isolation --target "$WORK/site" ./clients/python

# Appends a line to $WORK/MIX-NAME.
run() {
    PYTHONPATH="$WORK/site" "$CACHE/python/bin/python" clients/python/bench.py "$1" "$mix" --endpoints "$DROVER_NODES" \
        --clients "$CLIENTS" --keys "$KEYS" --value-bytes "$VALUE_BYTES" --seconds "$SECONDS_EACH" >>"$WORK/$mix-$1"
}

#   figure NAME FIELD
figure() {
    cut -d ' ' -f "$2" "$WORK/$mix-$1" | DECIMALS=0 spread
}

start_drover "$DROVER" python "$GROUPS_OF_DROVER" "$KEYS"
eventually "$DROVER" health
# A run of gets first writes all keys.
drover bench --mix get --keys "$KEYS" --value-bytes "$VALUE_BYTES" --seconds 1 >/dev/null

printf '%s rounds of %s s, %s, %s CPUs (%s), %s tasks or threads, %s keys, %s-byte values.\n\n' "$ROUNDS" "$SECONDS_EACH" \
    "$("$CACHE/python/bin/python" --version)" "$(nproc)" "$(processor)" "$CLIENTS" "$KEYS" "$VALUE_BYTES"
printf '| Workload | Client | Requests/s | p99, ms | Client CPU per request, µs |\n|---|---|---:|---:|---:|\n'
for mix in "${mixes[@]}"; do
    for ((round = 1; round <= ROUNDS; round++)); do
        in_turn "$round" run threads tasks
    done
    for name in threads tasks; do
        printf '| %s | %s | %s | %s | %s |\n' "$mix" "$CLIENTS $name" "$(figure "$name" 1)" "$(figure "$name" 2)" "$(figure "$name" 3)"
    done
done
echo
for mix in "${mixes[@]}"; do
    printf '%s: tasks ÷ threads, median and range of the rounds: %s\n' "$mix" \
        "$(paste "$WORK/$mix-tasks" "$WORK/$mix-threads" | awk '{ print $1 / $4 }' | DECIMALS=2 spread)"
done
