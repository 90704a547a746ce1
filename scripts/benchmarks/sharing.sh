# Measures one client's etcd puts beside a Redis producer that saturates the cluster: 300 connections, each with
# pipelines of 32 SETs of 4 KB. Both use the same node of a fresh cluster. Prints the medians and ranges over the rounds.
#
#   ROUNDS=1
#   SETS=100000         the producer's SETs; they must outlast the puts
#   SECONDS_EACH=4      duration of the puts, which start after two seconds
#   ROWS="alone leader follower apart-leader apart-follower"
#                       the node that the clients use; `apart` gives each keyspace its own group, and `alone` has no puts

# shellcheck shell=bash

ALL_ROWS="alone leader follower apart-leader apart-follower"
ROWS="${ROWS:-$ALL_ROWS}"
ROUNDS="${ROUNDS:-1}"
SETS="${SETS:-100000}"
SECONDS_EACH="${SECONDS_EACH:-4}"
source "$ROOT/scripts/benchmarks/ports.sh"

puts() {
    "$BIN/drover-etcd-bench" --endpoints "127.0.0.1:$((12470 + node))" --clients 1 --value-bytes 256 "$@"
}

measure() {
    local row="$1" node=1 group route rate latency
    [[ "$row" != *follower ]] || node=2
    require_free_ports 124{7,8}{1,2,3}
    start_dev 12491 --data-groups 2 --etcd 12471 --redis 12481
    eventually puts fill --keys 1
    eventually redis-cli -e -h 127.0.0.1 -p $((12480 + node)) set ready yes
    if [[ "$row" == apart-* ]]; then
        route="$(last_of route <(drover --keyspace etcd --json route list))"
        eventually drover --keyspace etcd route move "$route" --to-group 2 --max-pause 10s --wait
    fi
    for group in 1 2 3; do
        eventually drover group pin "$group"
        eventually drover group transfer-leader "$group" --to 1
    done
    # The nodes count as shared for this long after the writes above.
    sleep 3
    redis-benchmark -h 127.0.0.1 -p $((12480 + node)) -t set -c 300 -P 32 -d 4096 -r 100000000 -n "$SETS" --csv >"$WORK/sets" &
    HELPERS=("$!")
    if [[ "$row" != alone ]]; then
        sleep 2
        record "put-$row" puts put --seconds "$SECONDS_EACH"
        kill -0 "${HELPERS[0]}" 2>/dev/null || die "the producer ended before the puts; raise SETS unless it failed"
    fi
    wait "${HELPERS[0]}" || die "the producer failed"
    HELPERS=()
    IFS=, read -r _ rate _ _ latency _ < <(tail -n 1 "$WORK/sets" | tr -d '"')
    echo "$rate" >>"$RESULTS/set-$row.per_second"
    echo "$latency" >>"$RESULTS/set-$row.p50_ms"
    remove_nodes
}

check_rows
command -v redis-benchmark >/dev/null || scripts/setup --redis
require_programs drover-etcd-bench
for ((round = 1; round <= ROUNDS; round++)); do
    for row in $ROWS; do
        measure "$row"
    done
done

print_setup "redis-benchmark reports at most 3,000 ms"
echo
echo "| Row | SETs per second | SET median, ms | Put median, ms | Put ÷ SET |"
echo "|---|---:|---:|---:|---:|"
for row in $ROWS; do
    print_pair "set-$row.p50_ms" "put-$row.p50_ms" 0 "$row | $(cell "set-$row.per_second" 0)"
done
check_failures
