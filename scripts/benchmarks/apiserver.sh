# Real kube-apiservers on the etcd ports $PORT_NODES, and the simulated nodes of kubelets.py.
# shellcheck shell=bash

# Server N has the port 12450 + N and the process HELPERS[N]. HELPERS[0] is the simulation.
API_PORT=12450

create_credentials() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=bench -addext subjectAltName=IP:127.0.0.1 \
        -keyout "$WORK/api.key" -out "$WORK/api.crt" 2>"$WORK/out" || die "$(<"$WORK/out")"
    echo "$(openssl rand -hex 16),admin,1,system:masters" >"$WORK/tokens.csv"
}

# Replaces the calling subshell with the load generator.
exec_kubelets() {
    exec python3 "$ROOT/scripts/benchmarks/kubelets.py" --credentials "$WORK" --port $((API_PORT + 1)) --servers "$API_SERVERS" \
        --nodes "$KUBELETS" --pods "$PODS" --rate "$RATE" --clients "$CLIENTS" --seconds "$SECONDS_EACH" "$@"
}

kubelets() (
    exec_kubelets "$@"
)

kill_and_wait() {
    { kill -KILL "$1" && wait "$1"; } 2>/dev/null || true
}

# Starts or restarts a server with its keys under $PREFIX. Sets READY_SECONDS to the time until its cache serves pods.
#   start_api_server NUMBER
start_api_server() {
    local port=$((API_PORT + $1))
    [[ -z "${HELPERS[$1]:-}" ]] || kill_and_wait "${HELPERS[$1]}"
    require_free_ports "$port"
    # No controller creates service accounts.
    kube-apiserver --etcd-servers "http://${PORT_NODES//,/,http://}" --etcd-prefix "$PREFIX" --secure-port "$port" \
        --{bind,advertise}-address=127.0.0.1 --endpoint-reconciler-type none --service-cluster-ip-range 10.0.0.0/24 \
        --{tls-cert,service-account-key}-file="$WORK/api.crt" --{tls-private,service-account-signing}-key-file="$WORK/api.key" \
        --service-account-issuer https://localhost --token-auth-file "$WORK/tokens.csv" \
        --disable-admission-plugins ServiceAccount &>"$NODES/api-$1.log" &
    HELPERS[$1]=$!
    # shellcheck disable=SC2034  # Used by the benchmark.
    READY_SECONDS="$(kubelets ready --port "$port" --servers 1 --pid "$!" | jq .seconds)" || die "$(tail -n 5 "$NODES/api-$1.log")"
}

# Runs a command while the nodes work. Leaves their report in $WORK/report.json.
while_nodes_run() {
    : >"$WORK/simulation"
    exec_kubelets simulate >"$WORK/simulation" &
    HELPERS[0]=$!
    until [[ -s "$WORK/simulation" ]]; do
        kill -0 "${HELPERS[0]}" || die "the simulated nodes did not start"
        sleep 0.2
    done
    "$@"
    kill -USR1 "${HELPERS[0]}"
    wait "${HELPERS[0]}" || die "the simulated nodes failed"
    unset "HELPERS[0]"
    tail -n 1 "$WORK/simulation" >"$WORK/report.json"
}
