# Starts the clusters of all benchmarks on loopback, and arranges Drover's. One cluster runs at a time, and its node N has
# the process PIDS[N - 1].
# shellcheck shell=bash

# The endpoints of the nodes that `start_drover` starts.
DROVER_NODES=127.0.0.1:12491,127.0.0.1:12492,127.0.0.1:12493
# shellcheck disable=SC2034  # Used by the benchmarks.
DROVER_METRICS=127.0.0.1:12501,127.0.0.1:12502,127.0.0.1:12503
# The endpoints of the other systems, and the etcd, Redis, AWS or S3 ports of `start_drover`.
# shellcheck disable=SC2034  # Used by the benchmarks.
PORT_NODES=127.0.0.1:12471,127.0.0.1:12472,127.0.0.1:12473
S3_ACCESS_KEY=bench S3_SECRET_KEY=bench-secret
export DROVER_ENDPOINTS="$DROVER_NODES"

# A benchmark would otherwise write to whichever cluster listens there.
require_free_ports() {
    local port
    for port; do
        ! grep -qsE ":$(printf %04X "$port") 0+:0000 0A" /proc/net/tcp /proc/net/tcp6 ||
            die "port $port is in use, perhaps by another benchmark; no node was started"
    done
}

# Replaces the calling subshell with a node. A benchmark redefines it to wrap its nodes.
#   exec_node NUMBER COMMAND...
exec_node() {
    exec "${@:2}"
}

#   launch NAME NUMBER COMMAND...
launch() {
    exec_node "${@:2}" &>"$NODES/$1-$2.log" &
    PIDS+=("$!")
}

kill_node() {
    { kill -KILL "${PIDS[$1 - 1]}" && wait "${PIDS[$1 - 1]}"; } 2>/dev/null || true
}

# STOP_SIGNAL=INT lets the nodes exit by themselves, as an instrumented build must to write its profile.
remove_nodes() {
    if ((${#PIDS[@]})); then
        kill "-${STOP_SIGNAL:-KILL}" "${PIDS[@]}" || true
        wait "${PIDS[@]}" || true
    fi 2>/dev/null
    PIDS=()
    rm -rf "${NODES:?}"/*
    # Otherwise these deletions would delay the next cluster's syncs.
    sync --file-system "$NODES"
}

# Prints routes that split the keys of `drover bench` (from bench/000000000000) evenly.
#   routes GROUPS KEYS
routes() {
    local groups="$1" keys="$2" n start="" end
    for ((n = 1; n <= groups; n++)); do
        printf "\n[[bootstrap.routes]]\nstart = '%s'\n" "$start"
        if ((n < groups)); then
            end="$(printf 'bench/%012d' $((keys * n / groups)))"
            printf "end = '%s'\n" "$end"
            start="$end"
        fi
        printf 'group = %d\n' $((n + 1))
    done
}

# Prints the settings that every node has. The section [node] comes last, so that the caller can add to it.
#   node_settings NAME NUMBER
node_settings() {
    require_free_ports $((12490 + $2)) $((12500 + $2)) ${SERVE:+$((12470 + $2))}
    [[ -z "${SERVE:-}" ]] || printf '[%s]\nlisten = "127.0.0.1:%d"\n\n' "$SERVE" $((12470 + $2))
    printf '[node]\ndata_dir = "%s"\n' "$NODES/$1-$2"
    printf 'grpc_listen = "127.0.0.1:%d"\nadmin_listen = "127.0.0.1:%d"\n' $((12490 + $2)) $((12500 + $2))
}

# Starts a new three-node cluster, and waits until every group serves. SERVE=etcd, redis, aws or s3 adds those ports.
#   start_drover BINARY NAME GROUPS KEYS
start_drover() {
    local binary="$1" name="$2" groups="$3" keys="$4" n g found=()
    # Older builds have no --found flag and do not need it.
    [[ "$("$binary" server --help)" != *--found* ]] || found=(--found)
    for n in 1 2 3; do
        {
            node_settings "$name" "$n"
            printf 'id = %d\n\n[cluster]\nid = "6e1f0a5c3b7d4d0f9a2c8e4b71d35f60"\n' "$n"
            for g in 1 2 3; do
                printf '\n[[bootstrap.nodes]]\nid = %d\n' "$g"
                printf 'grpc = "127.0.0.1:%d"\nadmin = "127.0.0.1:%d"\n' $((12490 + g)) $((12500 + g))
            done
            for ((g = 1; g <= groups + 1; g++)); do
                printf '\n[[bootstrap.groups]]\nid = %d\nreplicas = [1, 2, 3]\n' "$g"
            done
            routes "$groups" "$keys"
        } >"$NODES/$name-$n.toml"
    done
    for n in 1 2 3; do
        launch "$name" "$n" "$binary" server "${found[@]}" --config "$NODES/$name-$n.toml"
    done
    DROVER_ENDPOINTS="$DROVER_NODES"
    eventually "$binary" --timeout 2s kv count
}

# Starts a cluster with one data group, which only the planner arranges. $POLICY is a list of its settings, as NAME=VALUE.
start_planned() {
    local setting
    start_drover "$DROVER" node 1 1
    for setting in $POLICY mode=full; do
        eventually drover balance set "${setting%%=*}" "${setting#*=}"
    done
}

# Adds a node to that cluster, up to the ninth. It waits until the node has joined, so that node N gets the id N.
add_node() {
    local n=$((${#PIDS[@]} + 1))
    node_settings node "$n" >"$NODES/node-$n.toml"
    launch node "$n" "$DROVER" server --config "$NODES/node-$n.toml" --join "$DROVER_ENDPOINTS"
    DROVER_ENDPOINTS+=",127.0.0.1:$((12490 + n))"
    eventually "$DROVER" --endpoints "127.0.0.1:$((12490 + n))" --timeout 5s node list
}

# Starts a new etcd cluster of up to nine nodes.
#   start_etcd NODES
start_etcd() {
    local n cluster=""
    for ((n = 1; n <= $1; n++)); do
        require_free_ports $((12470 + n)) $((12480 + n))
        cluster+="n$n=http://127.0.0.1:$((12480 + n)),"
    done
    for ((n = 1; n <= $1; n++)); do
        launch etcd "$n" etcd --name "n$n" --data-dir "$NODES/etcd-$n" --quota-backend-bytes $((8 << 30)) \
            --{listen,advertise}-client-urls="http://127.0.0.1:$((12470 + n))" \
            --{listen,initial-advertise}-peer-urls="http://127.0.0.1:$((12480 + n))" \
            --initial-cluster "${cluster%,}" --initial-cluster-state new
    done
}

# Starts a primary and two replicas, which sync every write.
start_valkey() {
    local n follow=()
    require_free_ports 12471 12472 12473
    for n in 1 2 3; do
        mkdir "$NODES/valkey-$n"
        launch valkey "$n" valkey-server --bind 127.0.0.1 --port $((12470 + n)) --dir "$NODES/valkey-$n" --save '' \
            --appendonly yes --appendfsync always --repl-diskless-sync-delay 0 "${follow[@]}"
        follow=(--replicaof 127.0.0.1 12471)
    done
}

# Starts one server with three drives. MINIO_CI_CD allows drives on the root file system.
start_minio() {
    require_free_ports 12471
    launch minio 1 env -i PATH="$PATH" HOME="$NODES/home" MINIO_ROOT_USER="$S3_ACCESS_KEY" MINIO_ROOT_PASSWORD="$S3_SECRET_KEY" \
        MINIO_UPDATE=off MINIO_BROWSER=off MINIO_CALLHOME_ENABLE=off MINIO_CI_CD=on \
        minio server --address 127.0.0.1:12471 "$NODES"/minio-{1,2,3}
}

# Applies a jq filter to the output of a command. Fails if the result is false or null.
#   query FILTER COMMAND...
query() {
    drover --json "${@:2}" | jq -er "$1"
}

# Divides the first KEYS keys of a keyspace evenly among the groups. It starts in the last group.
#   divide_keyspace NAME KEYS
divide_keyspace() {
    local n
    for ((n = 1; n < GROUPS_OF_DROVER; n++)); do
        move_tail $((n + 1)) "$(printf 'bench/%012d' $(($2 * n / GROUPS_OF_DROVER)))" --keyspace "$1"
    done
}

# Moves a keyspace's keys from KEY on to another group.
#   move_tail GROUP KEY --keyspace NAME [--hex]
move_tail() {
    eventually drover "${@:3}" route move "$(query '.routes[-1].route' "${@:3}" route list)" --from "$2" --to-group "$1" \
        --max-pause 10s --wait
}

# Places the leaders as the planner would: the busiest data group's beside the oracle, and the others evenly. That is
# group 2, or the group that ends the given keyspace, where the benchmarks' queues are.
#   place_leaders [KEYSPACE]
place_leaders() {
    local busiest=2
    (($# == 0)) || busiest="$(query '.routes[-1].group' --keyspace "$1" route list)"
    eventually transfer_leaders "$busiest"
}

transfer_leaders() {
    drover --json group list | jq -r --argjson busiest "$1" '.groups[]
        | (if .group == 1 then 1 else ((.group - $busiest) % 3 + 3) % 3 + 1 end) as $to
        | select(.leader != $to) | "\(.group) --to \($to)"' | xargs -r -L 1 -P 4 "$DROVER" group transfer-leader
}

# Whether every group has exactly three voters.
is_replicated() {
    query 'all(.groups[]; [.replicas[].state] == ["active", "active", "active"])' group list >/dev/null
}

# Whether no replica or range is on its way.
is_at_rest() {
    is_replicated && query 'all(.jobs[]; .phase | test("done|abandoned"; "i"))' job list >/dev/null
}

data_groups() {
    query '[.routes[].group] | unique | length' route list
}
