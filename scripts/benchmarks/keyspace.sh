# Adopts a prefix on three nodes with one data group. Prints the rate of gets during the copy relative to before it, the
# nodes' peak memory, and the throughput of the complete keyspace relative to `default`.
#
#   KEYS=1000000      keys under the prefix
#   ROUNDS=6          pairs of runs that compare the keyspace with `default`

# shellcheck shell=bash

KEYS="${KEYS:-1000000}"
ROUNDS="${ROUNDS:-6}"
COMPARED_KEYS=20000

#   rate KEYSPACE MIX KEYS
rate() {
    drover --json bench --keyspace "$1" --mix "$2" --keys "$3" --no-prefill --seconds 1 --warm-up 100ms |
        largest_of per_second -
}

#   load KEYSPACE KEYS
load() {
    random_rows "$2" 256 >"$WORK/rows.csv"
    drover load --keyspace "$1" "$WORK/rows.csv" >/dev/null
}

start_drover "$DROVER" node 1 "$KEYS"
eventually drover keyspace create app --from-prefix app/
load app "$KEYS"
before="$(for _ in 1 2 3 4 5; do rate app get "$KEYS"; done | spread | cut -d ' ' -f 1)"
echo "peak MiB before the adoption:$(peak_mib)"

began=$SECONDS
drover keyspace adopt app --wait >/dev/null &
while during="$(rate app get "$KEYS")" && kill -0 $! 2>/dev/null; do
    ratio "$during" "$before"
done >"$WORK/during"
wait $!
echo "peak MiB after it, $((SECONDS - began)) s later:$(peak_mib)"
[[ -s "$WORK/during" ]] || die "the adoption was too short to measure; use more keys"
echo "gets during the copy ÷ before: $(spread <"$WORK/during")"
[[ "$(drover kv count --keyspace app)" == "$KEYS" ]] || die "the keyspace does not have $KEYS keys"

((ROUNDS)) || exit 0
load default "$KEYS"
# The puts go first, so that both sides have their newest versions equally spread over memory and files.
for mix in put get; do
    printf '%ss, keyspace ÷ default: ' "$mix"
    for ((round = 0; round < ROUNDS; round++)); do
        ratio "$(rate app "$mix" "$COMPARED_KEYS")" "$(rate default "$mix" "$COMPARED_KEYS")"
    done | spread
    echo
done
