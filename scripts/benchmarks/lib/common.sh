# What the benchmarks share: a scratch directory, the processes that they start, and their data.
# shellcheck shell=bash

unset DROVER_CERTS_DIR DROVER_KEYSPACE DROVER_USER DROVER_TOKEN DROVER_TOKEN_FILE

WORK="$(mktemp -d "${BENCH_DIR:-${TMPDIR:-/tmp}}/drover-bench-XXXXXX")"
# The data, logs and processes of the current cluster.
NODES="$WORK/nodes"
PIDS=()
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

# Calls a function with each of two arguments. The order alternates, so that drift affects both.
#   in_turn ROUND FUNCTION FIRST SECOND
in_turn() {
    (($1 % 2)) || set -- "$1" "$2" "$4" "$3"
    "$2" "$3"
    "$2" "$4"
}

# Prints the total CPU time of the given processes, in milliseconds.
cpu_ms() {
    local pid
    for pid; do cat "/proc/$pid/stat"; done | awk -v hertz="$(getconf CLK_TCK)" '{ sum += $14 + $15 } END { printf "%.0f\n", sum * 1000 / hertz }'
}

# Prints the keys of `drover bench` in order, as TSV. Each value repeats its first fifth, and so compresses well.
#   print_rows KEYS VALUE_BYTES
print_rows() {
    head -c $((3 * $1 * $2 / 20)) /dev/urandom | base64 -w $(($2 / 5)) |
        awk '{ printf "bench/%012.0f\t%s%s%s%s%s\n", NR - 1, $0, $0, $0, $0, $0 }'
}

# Loads such rows with 1,000-byte values. They come from a pipe, so they are written in transactions.
#   load_rows KEYS
load_rows() {
    print_rows "$1" 1000 | drover load --format tsv - >&2
}

# Installs the Python client into $WORK/site, where `age` expects it.
install_python_client() {
    scripts/setup --python
    "$CACHE/python/bin/pip" install --quiet --disable-pip-version-check --root-user-action ignore --no-index --no-deps \
        --no-build-isolation --target "$WORK/site" ./clients/python
}

# Writes $KEYS keys as age.py describes, and waits for the background work that this causes.
#   age drover|etcd|redis ENDPOINTS
age() {
    PYTHONPATH="$WORK/site" "$CACHE/python/bin/python" scripts/benchmarks/age.py "$1" "${2%%,*}" "$KEYS" "$VALUE_BYTES"
    wait_for_compactions
}

#   require_space MEGABYTES
require_space() {
    local free
    free="$(df --output=avail -B 1000000 "$WORK" | tail -n 1)"
    ((free >= $1)) || die "this needs $1 MB in $WORK, and $((free)) MB are free; set BENCH_DIR to a larger disk"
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

# Prints the highest peak memory of any node.
peak_mib() {
    local pid
    for pid in "${PIDS[@]}"; do
        awk '/^VmHWM/ { printf "%.0f\n", $2 / 1024 }' "/proc/$pid/status"
    done | sort -n | tail -n 1
}
