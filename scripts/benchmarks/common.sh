# What the benchmarks share: a scratch directory, clusters on loopback, and arithmetic on reports.
# shellcheck shell=bash

# The endpoints of the nodes that `start_drover` starts.
DROVER_NODES=127.0.0.1:12491,127.0.0.1:12492,127.0.0.1:12493
# shellcheck disable=SC2034  # Used by the benchmarks.
DROVER_METRICS=127.0.0.1:12501,127.0.0.1:12502,127.0.0.1:12503
# The endpoints of `start_etcd`, and the etcd, Redis, AWS or S3 ports of `start_drover`.
# shellcheck disable=SC2034  # Used by the benchmarks.
PORT_NODES=127.0.0.1:12471,127.0.0.1:12472,127.0.0.1:12473
# Nodes reach each other at their ports plus this.
RELAY_OFFSET=0

unset DROVER_CERTS_DIR DROVER_KEYSPACE DROVER_USER DROVER_TOKEN DROVER_TOKEN_FILE
export DROVER_ENDPOINTS="$DROVER_NODES"

WORK="$(mktemp -d "${BENCH_DIR:-${TMPDIR:-/tmp}}/drover-bench-XXXXXX")"
# The data, logs and processes of the current cluster.
NODES="$WORK/nodes"
PIDS=()
STOP_SIGNAL=KILL
mkdir "$NODES"
# Clients in the background.
HELPERS=()
WATCHDOG=()
trap clean_up EXIT
# A second signal must not interrupt the cleanup.
trap 'trap "" INT TERM; exit 1' INT TERM

clean_up() {
    HELPERS+=("${WATCHDOG[@]}")
    stop_helpers
    remove_nodes
    rm -rf "$WORK"
}

stop_helpers() {
    if ((${#HELPERS[@]})); then
        kill -KILL "${HELPERS[@]}" || true
        wait "${HELPERS[@]}" || true
    fi 2>/dev/null
    HELPERS=()
}

# Ends the benchmark after this many seconds.
limit_time() {
    {
        trap "" TERM
        local deadline=$((SECONDS + $1))
        while ((SECONDS < deadline)); do
            sleep 1
            kill -0 $$ || exit
        done
        echo "error: the benchmark has reached its time limit of $1 s" >&2
        # The shell handles a signal only once its current command has ended.
        # shellcheck disable=SC2046  # One word for each process.
        kill $$ $(<"/proc/$$/task/$$/children")
    } &
    WATCHDOG=("$!")
}

# Replaces the calling subshell with a node.
#   exec_node NUMBER COMMAND...
exec_node() {
    exec "${@:2}"
}

remove_nodes() {
    if ((${#PIDS[@]})); then
        kill "-$STOP_SIGNAL" "${PIDS[@]}" || true
        wait "${PIDS[@]}" || true
    fi 2>/dev/null
    PIDS=()
    rm -rf "${NODES:?}"/*
}

drover() {
    "$DROVER" --timeout 60s "$@"
}

# Repeats a command until a new cluster accepts it, for up to a minute.
eventually() {
    local deadline=$((SECONDS + 60))
    until "$@" &>"$NODES/command.log"; do
        ((SECONDS < deadline)) || die "$* keeps failing: $(tail -n 5 "$NODES"/*.log)"
        sleep 0.2
    done
}

# A benchmark would otherwise write to whichever cluster listens there.
require_free_ports() {
    local port
    for port; do
        ! grep -qsE ":$(printf %04X "$port") 0+:0000 0A" /proc/net/tcp /proc/net/tcp6 ||
            die "port $port is in use, perhaps by another benchmark; no node was started"
    done
}

# Delays the links between the nodes of all later clusters. Clients connect directly.
start_relay() {
    RELAY_OFFSET=40
    require_programs drover-relay
    require_free_ports 125{1,2,3}{1,2,3}
    "$BIN/drover-relay" --delay-ms "$DELAY_MS" --offset "$RELAY_OFFSET" 124{7,8,9}{1,2,3} &
    HELPERS+=("$!")
}

# Calls a function with each of two arguments. The order alternates, so that drift affects both.
#   in_turn ROUND FUNCTION FIRST SECOND
in_turn() {
    (($1 % 2)) || set -- "$1" "$2" "$4" "$3"
    "$2" "$3"
    "$2" "$4"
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

# Starts a new three-node cluster, and waits until every group serves. SERVE=etcd, redis, aws or s3 adds those ports.
#   start_drover BINARY NAME GROUPS KEYS
start_drover() {
    local binary="$1" name="$2" groups="$3" keys="$4" n g config found=()
    require_free_ports 12491 12492 12493
    [[ -z "${SERVE:-}" ]] || require_free_ports 12471 12472 12473
    # Older builds have no --found flag and do not need it.
    ! "$binary" server --help | grep -q -- --found || found=(--found)
    for n in 1 2 3; do
        config="$NODES/$name-$n.toml"
        {
            printf '[node]\nid = %d\ndata_dir = "%s"\n' "$n" "$NODES/$name-$n"
            printf 'grpc_listen = "127.0.0.1:%d"\nadmin_listen = "127.0.0.1:%d"\n' $((12490 + n)) $((12500 + n))
            ((RELAY_OFFSET == 0)) || printf 'grpc_advertise = "127.0.0.1:%d"\n' $((12490 + RELAY_OFFSET + n))
            printf '\n[cluster]\nid = "6e1f0a5c3b7d4d0f9a2c8e4b71d35f60"\n'
            [[ -z "${SERVE:-}" ]] || printf '\n[%s]\nlisten = "127.0.0.1:%d"\n' "$SERVE" $((12470 + n))
            for g in 1 2 3; do
                printf '\n[[bootstrap.nodes]]\nid = %d\n' "$g"
                printf 'grpc = "127.0.0.1:%d"\nadmin = "127.0.0.1:%d"\n' $((12490 + RELAY_OFFSET + g)) $((12500 + g))
            done
            for ((g = 1; g <= groups + 1; g++)); do
                printf '\n[[bootstrap.groups]]\nid = %d\nreplicas = [1, 2, 3]\n' "$g"
            done
            routes "$groups" "$keys"
        } >"$config"
        exec_node "$n" "$binary" server "${found[@]}" --config "$config" >"$NODES/$name-$n.log" 2>&1 &
        PIDS+=("$!")
    done
    eventually "$binary" --timeout 2s kv count
}

# Starts a new etcd cluster of up to nine nodes.
#   start_etcd NODES
start_etcd() {
    local n cluster=""
    for ((n = 1; n <= $1; n++)); do
        require_free_ports $((12470 + n)) $((12480 + n))
        cluster+="n$n=http://127.0.0.1:$((12480 + RELAY_OFFSET + n)),"
    done
    for ((n = 1; n <= $1; n++)); do
        exec_node "$n" etcd --name "n$n" --data-dir "$NODES/etcd-$n" --quota-backend-bytes $((8 << 30)) \
            --listen-client-urls "http://127.0.0.1:$((12470 + n))" \
            --advertise-client-urls "http://127.0.0.1:$((12470 + n))" \
            --listen-peer-urls "http://127.0.0.1:$((12480 + n))" \
            --initial-advertise-peer-urls "http://127.0.0.1:$((12480 + RELAY_OFFSET + n))" \
            --initial-cluster "${cluster%,}" --initial-cluster-state new >"$NODES/etcd-$n.log" 2>&1 &
        PIDS+=("$!")
    done
}

# Starts a cluster that can grow or restart its nodes.
#   start_dev BASE_PORT [options of drover dev]
start_dev() {
    require_free_ports "$1" $(($1 + 2)) $(($1 + 4))
    DROVER_ENDPOINTS="127.0.0.1:$1,127.0.0.1:$(($1 + 2)),127.0.0.1:$(($1 + 4))"
    # The supervisor must stop its nodes.
    STOP_SIGNAL=INT
    "$DROVER" dev --data "$NODES/cluster" --base-port "$@" &>"$NODES/dev.log" &
    PIDS+=("$!")
    eventually test -e "$NODES/cluster/cluster.json"
    eventually "$DROVER" --timeout 2s kv put ready yes
}

# Runs a program with its output in $WORK/out. Writes its seconds, user CPU seconds and peak KiB to $WORK/time.
timed() {
    [[ -x /usr/bin/time ]] || die "GNU time is missing; install it with: apt-get install time"
    /usr/bin/time -o "$WORK/time" -f '%e %U %M' "$@" &>"$WORK/out" || die "$(<"$WORK/out")"
}

# Prints the total CPU time of the given processes, in milliseconds.
cpu_ms() {
    local pid
    for pid; do cat "/proc/$pid/stat"; done | awk -v hertz="$(getconf CLK_TCK)" '{ sum += $14 + $15 } END { printf "%.0f\n", sum * 1000 / hertz }'
}

processor() {
    sed -n '/^model name/ { s/^[^:]*: //p; q }' /proc/cpuinfo
}

# Prints the keys of `drover bench` with random values, as CSV.
#   random_rows KEYS VALUE_BYTES
random_rows() {
    paste -d , <(seq -f 'bench/%012.0f' 0 $(($1 - 1))) <(base64 -w "$2" /dev/urandom 2>/dev/null | head -n "$1")
}

# Loads some of $KEYS keys, in order at each of $STREAMS places. The values have 1,000 bytes and compress about threefold.
#   load_rows FROM TO
load_rows() {
    head -c $((300 * ($2 - $1))) /dev/urandom | base64 -w 400 |
        awk -v n="$1" -v streams="${STREAMS:-1}" -v keys="${KEYS:?}" '{
            printf "bench/%012.0f\t%s%s%s\n", n % streams * keys + int(n / streams), $0, $0, substr($0, 1, 200); n++ }' |
        "$DROVER" load --format tsv - >&2
}

# Waits up to two minutes until the nodes together use at most a quarter of a core.
wait_for_compactions() {
    local n before
    for ((n = 0; n < 60; n++)); do
        before="$(cpu_ms "${PIDS[@]}")"
        sleep 2
        (($(cpu_ms "${PIDS[@]}") - before > 500)) || break
    done
}

# Prints the peak memory of each node, after a space.
peak_mib() {
    local pid
    for pid in "${PIDS[@]}"; do
        awk '/^VmHWM/ { printf " %.0f", $2 / 1024 }' "/proc/$pid/status"
    done
}

# These print the last and the largest value of a numeric field in a JSON report.
last_of() {
    grep -o "\"$1\":[ ]*[0-9.eE+-]*" "$2" | tail -n 1 | sed 's/.*:[ ]*//'
}

largest_of() {
    grep -o "\"$1\":[ ]*[0-9.eE+-]*" "$2" | sed 's/.*:[ ]*//' | sort -g | tail -n 1
}

milliseconds() {
    awk -v us="$1" 'BEGIN { print us / 1000 }'
}

ratio() {
    awk -v a="$1" -v b="$2" 'BEGIN { print (b > 0 ? a / b : 0) }'
}

# Prints the median, minimum and maximum of the numbers on standard input, with DECIMALS digits after the point.
spread() {
    sort -g | awk -v f="%.${DECIMALS:-3}f" '{ n[NR] = $1 } END {
        m = NR % 2 ? n[(NR + 1) / 2] : (n[NR / 2] + n[NR / 2 + 1]) / 2
        printf f " (" f " to " f ")", m, n[1], n[NR] }'
}
