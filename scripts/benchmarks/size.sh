# Measures two things that limit the size of a cluster: the cost of an idle replica, and the CPU time that the timestamp
# oracle needs for a request from another node. Runs three nodes on loopback.
#
#   IDLE_GROUPS=100   SECONDS_EACH=10

# shellcheck shell=bash

IDLE_GROUPS="${IDLE_GROUPS:-100}"
SECONDS_EACH="${SECONDS_EACH:-10}"

for groups in "$IDLE_GROUPS" 1; do
    remove_nodes
    start_drover "$DROVER" "idle-$groups" "$groups" 1000
    eventually drover balance set mode repair
    drover bench --clients 1 --keys 1000 --seconds 1 >/dev/null
    sleep 5
    from="$(cpu_ms "${PIDS[@]}")"
    sleep "$SECONDS_EACH"
    used=$(($(cpu_ms "${PIDS[@]}") - from))
    memory="$(for pid in "${PIDS[@]}"; do cat "/proc/$pid/status"; done | awk '/^VmRSS/ { sum += $2 } END { print int(sum / 3072) }')"
    echo "idle with $groups data groups, per node: $((used / 3 / SECONDS_EACH)) ms of CPU per second, $memory MiB"
done

# Node 1 keeps only the oracle. With one client, each put asks it for one timestamp.
drover group transfer-leader 1 --to 1 >/dev/null
drover group remove-replica 2 1 >/dev/null
from="$(cpu_ms "${PIDS[0]}")"
drover --json bench --clients 1 --keys 1000 --mix put --no-prefill --warm-up 1ms --seconds "$SECONDS_EACH" >"$WORK/puts.json"
used=$(($(cpu_ms "${PIDS[0]}") - from))
echo "oracle: $(ratio $((used * 1000 / SECONDS_EACH)) "$(last_of per_second "$WORK/puts.json")") µs of CPU per request"
