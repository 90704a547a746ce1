# Compares etcd 3.5, Drover with one data group and Drover with three, at default settings. In each round, three new nodes
# of each are aged, and `drover bench` then drives them. The order rotates. Prints the medians and ranges over the rounds,
# and those of each round's ratios.
#
#   ROUNDS=3
#   SECONDS_EACH=3     duration of each measurement; concurrent puts run three times as long, and transfers twice
#   KEYS=100000   VALUE_BYTES=256

# shellcheck shell=bash

ROUNDS="${ROUNDS:-3}"
SECONDS_EACH="${SECONDS_EACH:-3}"
KEYS="${KEYS:-100000}"
VALUE_BYTES="${VALUE_BYTES:-256}"
# As MIX:CLIENTS:CLIENT. The gets come first, so that every system has had the same writes.
ROWS="get:1:unary get:64:unary get:64:native put:1:unary put:64:unary put:64:native bank:64:native"
ACCOUNTS=1000
# etcd, or Drover's number of data groups.
SYSTEMS=(etcd 1 3)
source "$ROOT/scripts/benchmarks/lib/results.sh"

generate() {
    drover --json bench "${TARGET[@]}" --keys "$KEYS" --value-bytes "$VALUE_BYTES" --no-prefill --warm-up 300ms "$@"
}

#   measure_row SYSTEM ROW
measure_row() {
    local mix clients client seconds="$SECONDS_EACH"
    IFS=: read -r mix clients client <<<"$2"
    case "$mix:$clients" in
        # A short run would depend on whether a memtable flush falls into it.
        put:64) seconds=$((3 * SECONDS_EACH)) ;;
        bank:*) seconds=$((2 * SECONDS_EACH)) ;;
    esac
    case "$1:$client:$mix" in
        etcd:native:bank)
            record "$1-$2" "$BIN/drover-etcd-bench" transfer --endpoints "$PORT_NODES" --keys "$ACCOUNTS" \
                --clients "$clients" --seconds "$seconds"
            ;;
        etcd:native:*) ;;
        *) record "$1-$2" generate --client "$client" --mix "$mix" --accounts "$ACCOUNTS" --clients "$clients" --seconds "$seconds" ;;
    esac
}

measure() {
    local row
    if [[ "$1" == etcd ]]; then
        TARGET=(--target etcd --endpoints "$PORT_NODES")
        start_etcd 3
        eventually "$BIN/drover-etcd-bench" fill --endpoints "$PORT_NODES" --keys 1
        age etcd "$PORT_NODES"
    else
        TARGET=(--target drover)
        start_drover "$DROVER" drover "$1" "$KEYS"
        age drover "$DROVER_NODES"
        place_leaders
    fi
    generate --mix get --seconds "$(warm_seconds)" | jq -e '.missed == 0' >/dev/null || die "the aged cluster does not serve all keys"
    for row in $ROWS; do measure_row "$1" "$row"; done
    remove_nodes
}

#   print_rates ROW LABEL [ETCD_ROW]
print_rates() {
    local groups etcd="etcd-${3:-$1}.per_second"
    printf '| %s | %s |' "$2" "$(cell "$etcd" 0)"
    for groups in 1 3; do
        printf ' %s | %s |' "$(cell "$groups-$1.per_second" 0)" "$(ratio_cell "$etcd" "$groups-$1.per_second")"
    done
    echo
}

#   print_medians ROW LABEL
print_medians() {
    local system
    printf '| %s |' "$2"
    for system in "${SYSTEMS[@]}"; do printf ' %s |' "$(cell "$system-$1.per_second" 0 | cut -d ' ' -f 1)"; done
    echo
}

scripts/setup --etcd
require_programs drover-etcd-bench
install_python_client
for ((round = 0; round < ROUNDS; round++)); do
    for turn in 0 1 2; do measure "${SYSTEMS[(round + turn) % 3]}"; done
done

begin_table peers "Per second" etcd "One group" "÷ etcd" "Three groups" "÷ etcd"
for mix in get put; do
    print_rates "$mix:1:unary" "${mix^}s, 1 client"
    print_rates "$mix:64:unary" "${mix^}s, 64 clients"
    print_rates "$mix:64:native" "– with the Rust client" "$mix:64:unary"
done
print_rates bank:64:native "Transfers, 64 clients"
end_table "Median (range) of $ROUNDS rounds on aged clusters with $(with_commas <<<"$KEYS") keys and $VALUE_BYTES-byte values, against $(etcd_version)."

begin_table "peers headline" "requests per second" etcd "Drover, one data group" "Drover, three data groups"
print_medians put:1:unary "puts, 1 client"
print_medians put:64:unary "puts, 64 clients"
print_medians get:64:unary "linearizable gets, 64 clients"
print_medians bank:64:native "transfers between $(with_commas <<<"$ACCOUNTS") accounts, 64 clients"
end_table "Medians of $ROUNDS rounds with $VALUE_BYTES-byte values, against $(etcd_version). All clusters were aged first, with overwritten, deleted and expired keys."
check_failures
