# Runs real kube-apiservers with simulated nodes, which renew Leases, watch and update pods of 4 KB, and create Events.
#
# `compare` measures three fresh nodes of etcd 3.5 and of Drover, in alternating order. `tenants` fills Drover beyond
# etcd's size, with one API server on one tenant. The planner splits the keyspace, a node is lost and replaced, and the
# API server restarts.
#
#   ROWS="compare tenants"    a selection
#   KUBELETS=2000   PODS=50000    the tenant with the API server has a tenth of each
#   API_SERVERS=2   ROUNDS=1      for compare
#   SECONDS_EACH=30     duration of each measurement
#   CLIENTS=16          concurrent requests while CPU time is measured
#   RATE=20             pod updates per second while the nodes run, and as many Events
#   TENANTS=20   MEGABYTES=12000  total size of their values, which have 4 KB and compress threefold
#   POLICY=""           for a trial of tenants with MEGABYTES=200: "group_bytes=130MB dead_after=10s"
#   MINUTES=...         time limit; 60 for each round of compare, and for tenants 20, and 6 more for each GB

# shellcheck shell=bash

ALL_ROWS="compare tenants"
: "${ROWS:=$ALL_ROWS}" "${KUBELETS:=2000}" "${PODS:=50000}" "${API_SERVERS:=2}" "${ROUNDS:=1}" "${SECONDS_EACH:=30}"
: "${CLIENTS:=16}" "${RATE:=20}" "${TENANTS:=20}" "${MEGABYTES:=12000}" "${POLICY:=}"
for name in KUBELETS PODS API_SERVERS ROUNDS SECONDS_EACH CLIENTS RATE TENANTS MEGABYTES; do
    [[ "${!name}" =~ ^[1-9][0-9]*$ ]] || die "$name must be a positive whole number"
done
PEER=etcd SERVE=etcd PREFIX=/registry
TENANT_KEYS=$(((MEGABYTES * 250 + TENANTS - 1) / TENANTS))
# The tenants grow in turn, by this many keys.
FILL_KEYS=10000
KINDS=(create get update renew event list count)
declare -A LABELS=([create]="create a pod" [get]="get a pod" [update]="update a pod" [renew]="renew a Lease"
    [event]="create an Event" [list]="list a node's pods" [count]="count all pods")
source "$ROOT/scripts/benchmarks/ports.sh"
source "$ROOT/scripts/benchmarks/planned.sh"
source "$ROOT/scripts/benchmarks/steps.sh"
source "$ROOT/scripts/benchmarks/apiserver.sh"

generate() {
    "$BIN/drover-etcd-bench" --endpoints "$PORT_NODES" "$@"
}

etcd_cli() {
    env -i "$(type -P etcdctl)" --endpoints "$PORT_NODES" --{dial,command}-timeout=60s "$@"
}

#   keep FIGURE VALUE
keep() {
    say "$SYSTEM, $1: $2"
    echo "$2" >>"$RESULTS/$SYSTEM-compare.$1"
}

# Prints the number of the node that leads the pods.
pods_leader() {
    if [[ "$SYSTEM" == etcd ]]; then
        etcd_cli endpoint status | awk -F ', ' '$5 == "true" { print substr($1, length($1)) }'
    else
        leader_of "$(query .route.group --keyspace etcd route show "$PREFIX/pods/default/")"
    fi
}

# Each of Drover's groups changes its leader, as etcd's only one does.
transfer_leaders() {
    local group
    if [[ "$SYSTEM" == etcd ]]; then
        etcd_cli move-leader "$(etcd_cli endpoint status | awk -F ', ' '$5 == "false" { id = $2 } END { print id }')"
    else
        for group in $(query '.groups[].group' group list); do
            drover group transfer-leader "$group" --to $(($(leader_of "$group") % 3 + 1))
        done
    fi >&2
    sleep "$SECONDS_EACH"
}

kill_leader() {
    local node
    node="$(pods_leader)"
    kill_and_wait "${PIDS[${node:?} - 1]}"
    unset "PIDS[node - 1]"
    sleep "$SECONDS_EACH"
}

#   measure_request KIND
measure_request() {
    local before load=(kubelets "$1")
    [[ "$1" != count ]] || load=(generate count --directory "$PREFIX/pods" --keys "$PODS" --clients 1 --seconds "$SECONDS_EACH")
    before="$(cpu_ms "${PIDS[@]}")"
    "${load[@]}" >"$WORK/report.json"
    keep "$1" "$(ratio $(($(cpu_ms "${PIDS[@]}") - before)) "$(jq .count "$WORK/report.json")")"
}

#   measure_cpu FIGURE
measure_cpu() {
    local before
    before="$(cpu_ms "${PIDS[@]}")"
    sleep "$SECONDS_EACH"
    keep "$1" "$(ratio $(($(cpu_ms "${PIDS[@]}") - before)) "$SECONDS_EACH")"
}

#   measure_delay NAME COMMAND...
measure_delay() {
    local figure
    while_nodes_run "${@:2}"
    for figure in p50_ms p99_ms max_ms; do
        keep "$1_$figure" "$(jq ".$figure" "$WORK/report.json")"
    done
    keep "$1_errors" "$(jq '.errors | length' "$WORK/report.json")"
}

start_control_plane() {
    local n
    if [[ "$SYSTEM" == etcd ]]; then start_etcd 3; else found_cluster; fi
    eventually generate fill --keys 1
    for ((n = 1; n <= API_SERVERS; n++)); do
        start_api_server "$n"
    done
    kubelets register >/dev/null
}

measure_system() {
    local SYSTEM="$1" POLICY="" kind
    start_control_plane
    measure_cpu idle
    for kind in "${KINDS[@]}"; do
        measure_request "$kind"
    done
    POD_BYTES="$(etcd_cli get "$PREFIX/pods/default/pod-0" --print-value-only | head -c -1 | wc -c)"
    start_api_server 1
    keep ready "$READY_SECONDS"
    measure_delay steady measure_cpu busy
    measure_delay transfer transfer_leaders
    keep memory "$(peak_mib | tr ' ' '\n' | sort -n | tail -n 1)"
    measure_delay kill kill_leader
    stop_helpers
    remove_nodes
}

#   print_ratio_mark FIGURE LABEL CONDITION
print_ratio_mark() {
    print_mark "$2, ÷ etcd" "$(ratio_cell {etcd,drover}"-compare.$1" | cut -d ' ' -f 1)" "$3"
}

print_comparison() {
    local kind
    print_header "$(etcd --version | sed -n 1p); $API_SERVERS API servers $KUBERNETES_RELEASE, $KUBELETS nodes, $PODS pods of $POD_BYTES bytes"
    for kind in "${KINDS[@]}"; do
        print_row "compare.$kind" 2 "CPU ms to ${LABELS[$kind]}"
    done
    print_row compare.idle 0 "CPU ms per second, without pods or requests"
    print_row compare.busy 0 "– while the nodes run"
    print_row compare.ready 1 "Seconds until a restarted API server is ready"
    print_row compare.steady_p50_ms 0 "Pod update to its node's watch: median, ms"
    print_row compare.steady_p99_ms 0 "– p99"
    print_row compare.transfer_max_ms 0 "– longest across a leader transfer"
    print_row compare.kill_max_ms 0 "– longest across a kill of the leader"
    print_row compare.steady_errors 0 "Errors while the nodes run"
    print_row compare.transfer_errors 0 "– across the transfer"
    print_row compare.kill_errors 0 "– across the kill"
    print_row compare.memory 0 "Peak MiB of the largest node"
    print_marks_header
    for kind in "${KINDS[@]}"; do
        print_ratio_mark "$kind" "CPU to ${LABELS[$kind]}" "x <= 1.5"
    done
    print_ratio_mark ready "Time until ready" "x <= 1"
    print_mark "Longest delay across a leader transfer, ms" "$(median drover-compare.transfer_max_ms)" "x < 1000"
    echo
}

compare() {
    local round
    for ((round = 1; round <= ROUNDS; round++)); do
        in_turn "$round" measure_system etcd drover
    done
    # A single round has no range.
    if ((ROUNDS > 1)); then print_comparison; else print_comparison | sed -E 's/ \([0-9.]+ to [0-9.]+\)//g; s/Cells show.*/One round./'; fi
}

# Runs a workload on each tenant. A failure counts against the mark, and the fifth in a row ends the benchmark.
each_tenant() {
    local tenant failures
    for tenant in $(seq -f '/tenant-%03.0f' "$TENANTS"); do
        failures=0
        until generate "$@" --directory "$tenant/filler" >/dev/null; do
            echo "$EPOCHSECONDS" >>"$WORK/errors"
            ((++failures < 5)) || die "$1 keeps failing on $tenant"
            sleep 2
        done
    done
}

fill_tenants() {
    local n
    for ((n = 0; n < TENANT_KEYS; n += FILL_KEYS)); do
        each_tenant fill --compressible --clients 3 --filled "$n" --keys $((n + FILL_KEYS < TENANT_KEYS ? n + FILL_KEYS : TENANT_KEYS))
    done
}

grow_and_repair() {
    run_step "Fill $TENANTS tenants to $(ratio "$MEGABYTES" 1000) GB" fill_tenants
    run_step "Finish the split" wait_until is_split
    run_step "Lose a node" lose_node "$(pods_leader)"
    run_step "Finish the repair" wait_until is_repaired
}

count_all() {
    each_tenant count --keys "$TENANT_KEYS" --clients 1 --seconds 0
    kubelets list >/dev/null
}

tenants() {
    local SYSTEM=drover API_SERVERS=1 KUBELETS=$(((KUBELETS + 9) / 10)) PODS=$(((PODS + 9) / 10))
    printf -v PREFIX '/tenant-%03d' $(((TENANTS + 1) / 2))
    start_control_plane
    run_step "Create $PODS pods on $KUBELETS nodes" kubelets create >/dev/null
    while_nodes_run grow_and_repair
    jq '.errors[]' "$WORK/report.json" >>"$WORK/errors"
    PORT_NODES="${PORT_NODES/:1247$LOST/:12474}"
    run_step "Restart the API server" start_api_server 1
    run_step "Count each tenant's keys, and list pods" count_all
    print_steps
    jq -r '"\nThe watches delivered \(.count) pod updates, with a p99 of \(.p99_ms | round) ms and at most \(.max_ms | round) ms."' "$WORK/report.json"
    echo "Client errors, including those of the kill: $(wc -l <"$WORK/errors")."
    print_step_marks
}

check_rows
LIMIT=0
! has_row compare || LIMIT=$((60 * ROUNDS))
if has_row tenants; then
    # Three replicas take a third of the size each. The rest is for the split, compactions, Raft logs and the reserve.
    check_size $((2 * MEGABYTES + 5000))
    LIMIT=$((LIMIT + 20 + 6 * MEGABYTES / 1000))
fi
scripts/setup --kubernetes
require_programs drover-etcd-bench
# Each watch has its own connection.
ulimit -n hard
limit_time $((60 * ${MINUTES:-$LIMIT}))
create_credentials
! has_row compare || compare
! has_row tenants || tenants
