# Compares watches through Drover's etcd port with etcd 3.5, on a node that does not lead. Each row runs on three fresh
# nodes of each, in alternating order. Prints the medians and ranges over the rounds, and those of each round's ratio.
#
#   ROUNDS=3   SECONDS_EACH=3
#   ROWS="idle open trail"    a selection; they run in this order
#   IDLE_WATCHES=1900         they have a key each, and share 19 streams; this row measures three times as long
#   NEW_WATCHES=200           opened together on one stream
#   OPEN_MS=20   TRAIL_MS=100    the round trip between nodes for these rows

# shellcheck shell=bash

ALL_ROWS="idle open trail"
ROWS="${ROWS:-$ALL_ROWS}"
ROUNDS="${ROUNDS:-3}"
SECONDS_EACH="${SECONDS_EACH:-3}"
IDLE_WATCHES="${IDLE_WATCHES:-1900}"
NEW_WATCHES="${NEW_WATCHES:-200}"
declare -A DELAYS_MS=([idle]=0 [open]="${OPEN_MS:-20}" [trail]="${TRAIL_MS:-100}")
LEADER=127.0.0.1:12471 FOLLOWER=127.0.0.1:12472
PEER=etcd
source "$ROOT/scripts/benchmarks/ports.sh"

#   generate ENDPOINTS WORKLOAD [options]
generate() {
    "$BIN/drover-etcd-bench" --value-bytes 256 --endpoints "$@"
}

# Starts a cluster in which node 1 leads everything.
start_led() {
    if [[ "$1" == etcd ]]; then
        start_etcd 3
        eventually generate "$PORT_NODES" fill --keys 1
        eventually etcdctl --endpoints "$PORT_NODES" move-leader \
            "$(etcdctl --endpoints "$LEADER" member list | awk -F ', ' '$3 == "n1" { print $1 }')"
    else
        SERVE=etcd start_drover "$DROVER" drover 1 1
        eventually drover balance set mode off
        eventually drover group transfer-leader 1 --to 1
        eventually drover group transfer-leader 2 --to 1
    fi
    eventually generate "$PORT_NODES" fill --keys 1
}

measure() {
    local one_stream=(--clients 1 --seconds "$SECONDS_EACH")
    start_led "$1"
    case "$row" in
        idle)
            SECONDS_EACH=$((3 * SECONDS_EACH)) record_idle "$1-idle" \
                generate "$FOLLOWER" idle-watches --clients 19 --keys "$IDLE_WATCHES"
            ;;
        open)
            record "$1-open:one" generate "$FOLLOWER" open-watches "${one_stream[@]}" --keys 1
            record "$1-open:many" generate "$FOLLOWER" open-watches "${one_stream[@]}" --keys "$NEW_WATCHES"
            ;;
        trail)
            record "$1-trail:same" generate "$FOLLOWER" trail "${one_stream[@]}" --keys 1
            record "$1-trail:leader" generate "$FOLLOWER,$LEADER" trail "${one_stream[@]}" --keys 1
            ;;
    esac
    remove_nodes
}

check_rows
((IDLE_WATCHES >= 19)) || die "IDLE_WATCHES must be at least 19"
[[ "${DELAYS_MS[open]} ${DELAYS_MS[trail]}" =~ ^[1-9][0-9]{0,2}\ [1-9][0-9]{0,2}$ ]] ||
    die "OPEN_MS and TRAIL_MS must be whole numbers from 1 to 999"
scripts/setup --etcd
require_programs drover-etcd-bench
for row in $ALL_ROWS; do
    has_row "$row" || continue
    [[ "$row" == idle ]] || DELAY_MS="${DELAYS_MS[$row]}" start_relay
    for ((round = 1; round <= ROUNDS; round++)); do
        in_turn "$round" measure etcd drover
    done
    stop_helpers
done

print_header "$(etcd --version | sed -n 1p)"
print_row open:one.p50_ms 1 "Open one watch, with ${DELAYS_MS[open]} ms between nodes: median, ms"
print_row open:many.p50_ms 1 "– $NEW_WATCHES on one stream"
print_row trail:same.p50_ms 1 "From a put's response to its event, with ${DELAYS_MS[trail]} ms between nodes: median, ms"
print_row trail:same.p99_ms 1 "– p99"
print_row trail:leader.p50_ms 1 "– median if the put goes to the leader's node"
print_idle idle "$IDLE_WATCHES idle watches"
check_failures
