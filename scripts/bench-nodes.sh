# Helpers that start a three-node benchmark cluster and parse its reports. Source this file after lib.sh.
# The caller sets WORK, the directory for all data, and PIDS, the array of processes to stop.
# shellcheck shell=bash

# The endpoints of the nodes that `start_drover` starts.
# shellcheck disable=SC2034  # Used by the scripts that source this file.
DROVER_NODES=127.0.0.1:12491,127.0.0.1:12492,127.0.0.1:12493
# shellcheck disable=SC2034
DROVER_METRICS=127.0.0.1:12501,127.0.0.1:12502,127.0.0.1:12503

stop_nodes() {
    local pid
    for pid in "${PIDS[@]}"; do
        kill -KILL "$pid" 2>/dev/null || true
        wait "$pid" 2>/dev/null || true
    done
    PIDS=()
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

# Starts a new three-node cluster in $WORK/NAME-*.
#   start_drover BINARY NAME GROUPS KEYS
start_drover() {
    local binary="$1" name="$2" groups="$3" keys="$4" n g config found=()
    # The benchmark would otherwise write to whichever cluster listens there.
    for n in 12491 12492 12493; do
        ! grep -qsE ":$(printf %04X "$n") 0+:0000 0A" /proc/net/tcp /proc/net/tcp6 ||
            die "port $n is in use, perhaps by another benchmark; no node was started"
    done
    # Older builds have no --found flag and do not need it.
    ! "$binary" server --help | grep -q -- --found || found=(--found)
    for n in 1 2 3; do
        config="$WORK/$name-$n.toml"
        {
            printf '[node]\nid = %d\ndata_dir = "%s"\n' "$n" "$WORK/$name-$n"
            printf 'grpc_listen = "127.0.0.1:%d"\nadmin_listen = "127.0.0.1:%d"\n' $((12490 + n)) $((12500 + n))
            printf '\n[cluster]\nid = "6e1f0a5c3b7d4d0f9a2c8e4b71d35f60"\n'
            for g in 1 2 3; do
                printf '\n[[bootstrap.nodes]]\nid = %d\n' "$g"
                printf 'grpc = "127.0.0.1:%d"\nadmin = "127.0.0.1:%d"\n' $((12490 + g)) $((12500 + g))
            done
            for ((g = 1; g <= groups + 1; g++)); do
                printf '\n[[bootstrap.groups]]\nid = %d\nreplicas = [1, 2, 3]\n' "$g"
            done
            routes "$groups" "$keys"
        } >"$config"
        "$binary" server "${found[@]}" --config "$config" >"$WORK/$name-$n.log" 2>&1 &
        PIDS+=("$!")
    done
}

# Prints the keys of `drover bench` with random values, as CSV.
#   random_rows KEYS VALUE_BYTES
random_rows() {
    paste -d , <(seq -f 'bench/%012.0f' 0 $(($1 - 1))) <(base64 -w "$2" /dev/urandom 2>/dev/null | head -n "$1")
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

# Prints the median, minimum and maximum of the numbers on standard input.
spread() {
    sort -g | awk '{ n[NR] = $1 } END {
        m = NR % 2 ? n[(NR + 1) / 2] : (n[NR / 2] + n[NR / 2 + 1]) / 2
        printf "%.3f (%.3f to %.3f)", m, n[1], n[NR] }'
}
