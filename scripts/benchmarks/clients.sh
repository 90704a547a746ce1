# Compares client libraries: the TypeScript and the asyncio client on Drover, and npm's `etcd3` on etcd 3.5. Each is one
# process with one client object, which gets and puts random keys on three fresh nodes. Prints the medians and ranges
# over the rounds, and those of each round's ratio.
#
#   ROUNDS=3            fresh clusters per system
#   SECONDS_EACH=4      duration of each measurement, after a quarter as much to warm up
#   CLIENTS="1 64"      requests in flight; each number has its rows
#   KEYS=10000   VALUE_BYTES=256   GROUPS_OF_DROVER=3

# shellcheck shell=bash

ROUNDS="${ROUNDS:-3}"
SECONDS_EACH="${SECONDS_EACH:-4}"
CLIENTS="${CLIENTS:-1 64}"
KEYS="${KEYS:-10000}"
VALUE_BYTES="${VALUE_BYTES:-256}"
declare -A LABELS=([get]=Gets [put]=Puts)
source "$ROOT/scripts/benchmarks/lib/results.sh"
source "$ROOT/scripts/typescript.sh"

#   generate etcd3|python|typescript fill|get|put CLIENTS
generate() {
    local sizes=("$KEYS" "$VALUE_BYTES" "$3" "$SECONDS_EACH") load="$WORK/clients/typescript/bench/load.ts"
    case "$1" in
        etcd3) node "$load" etcd "$2" "$PORT_NODES" "${sizes[@]}" ;;
        typescript) node "$load" drover "$2" "$DROVER_NODES" "${sizes[@]}" ;;
        python) PYTHONPATH="$WORK/site" "$CACHE/python/bin/python" scripts/benchmarks/load.py "$2" "$DROVER_NODES" "${sizes[@]}" ;;
    esac
}

# Gets come first, so that all libraries read keys that were written once.
#   measure_libraries LIBRARY...
measure_libraries() {
    local workload clients library
    generate "$1" fill 64 >/dev/null
    for workload in get put; do
        for clients in $CLIENTS; do
            for library; do
                record "$library-$workload:$clients" generate "$library" "$workload" "$clients"
            done
        done
    done
}

measure() {
    if [[ "$1" == etcd ]]; then
        start_etcd 3
        eventually etcdctl --endpoints "$PORT_NODES" endpoint health
        measure_libraries etcd3
    else
        start_drover "$DROVER" drover "$GROUPS_OF_DROVER" "$KEYS"
        place_leaders
        measure_libraries typescript python
    fi
    remove_nodes
}

scripts/setup --etcd
scripts/setup --typescript
stage_typescript "$WORK"
install_python_client
for ((round = 1; round <= ROUNDS; round++)); do
    in_turn "$round" measure etcd drover
done

begin_table clients "Per second" "\`etcd3\` on etcd" Python TypeScript "÷ \`etcd3\`"
for workload in get put; do
    for clients in $CLIENTS; do
        result="$workload:$clients.per_second"
        echo "| ${LABELS[$workload]}, $clients in flight | $(cell "etcd3-$result" 0) | $(cell "python-$result" 0) |" \
            "$(cell "typescript-$result" 0) | $(ratio_cell "etcd3-$result" "typescript-$result") |"
    done
done
end_table "Median (range) of $ROUNDS rounds on fresh clusters with $(with_commas <<<"$KEYS") keys and $VALUE_BYTES-byte values, with $GROUPS_OF_DROVER data group(s), against $(etcd_version)."
check_failures
