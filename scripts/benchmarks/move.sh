# Measures range moves with `drover bench move` on three fresh nodes over loopback, and slot resharding on a Redis
# Cluster under the same load. Prints Markdown tables for the manual. Exits with 1 if a Drover client saw an
# error or an acknowledged write is missing.
#
#   ROWS="pauses sizes pairs copy busy redis"   scenarios to run
#   MOVES=50 MEGABYTES=10           pauses: number of moves and range size, with one writer and one reader
#   SIZES="10 100 1000"             sizes, redis: range sizes in MB, with one writer and one reader; node memory is
#                                   reported for the last size
#                                   pairs: the same with two random keys per request; Redis needs all rows in one slot
#   MOVES_OF_SIZES=3                moves per size
#   COPY_MEGABYTES=1000             copy: range size, copied without clients or a rate limit; also reports node memory
#   BUSY_MEGABYTES=100 CLIENTS=64   busy: range size and number of clients, half of which write
#   BUSY_RATE=50MiB                 copy rate; this is the default for a move
#   BUSY_RUNS=5 BUSY_MOVES=1        number of runs, each on fresh nodes, and moves per run
#   BUSY_SECONDS_BEFORE=30          baseline duration; a short baseline may contain no compaction
#   SECONDS_BEFORE=10 VALUE_BYTES=1024

# shellcheck shell=bash

ROWS="${ROWS:-pauses sizes pairs copy busy redis}"
MOVES="${MOVES:-50}"
MEGABYTES="${MEGABYTES:-10}"
SIZES="${SIZES:-10 100 1000}"
MOVES_OF_SIZES="${MOVES_OF_SIZES:-3}"
COPY_MEGABYTES="${COPY_MEGABYTES:-1000}"
BUSY_MEGABYTES="${BUSY_MEGABYTES:-100}"
BUSY_RATE="${BUSY_RATE:-50MiB}"
BUSY_RUNS="${BUSY_RUNS:-5}"
BUSY_MOVES="${BUSY_MOVES:-1}"
BUSY_SECONDS_BEFORE="${BUSY_SECONDS_BEFORE:-30}"
CLIENTS="${CLIENTS:-64}"
SECONDS_BEFORE="${SECONDS_BEFORE:-10}"
VALUE_BYTES="${VALUE_BYTES:-1024}"
REDIS_PORT=12510
# Long enough for the allocator to release the memory freed after loading.
IDLE=15s

FAILED=0

wanted() {
    [[ " $ROWS " == *" $1 "* ]]
}

# shellcheck disable=SC2317  # Called by `eventually`.
all_are_live() {
    [[ "$(drover --json node list | grep -o '"live":true' | wc -l)" == 3 ]]
}

# Starts an empty cluster of three nodes and two data groups.
fresh_nodes() {
    start_drover "$DROVER" nodes 2 1
    eventually all_are_live
}

# Runs one measurement on fresh nodes and writes $WORK/NAME.json.
#   measure NAME [options of drover bench move]
measure() {
    local name="$1"
    shift
    say "$name: drover bench move $*"
    fresh_nodes
    sample "$WORK/$name" "${PIDS[@]}" &
    PIDS+=("$!")
    sleep 2
    "$DROVER" --json bench move --keep --value-bytes "$VALUE_BYTES" \
        --seconds "$SECONDS_BEFORE" "$@" >"$WORK/$name.json" || FAILED=1
    remove_nodes
    [[ -s "$WORK/$name.json" ]] || die "the benchmark produced no report"
}

# Samples memory (NAME.memory: microseconds, PID, KiB) and CPU counters (NAME.processors: microseconds, then the first
# line of /proc/stat) five times a second.
#   sample NAME PID...
sample() {
    local name="$1" pid key value rest
    shift
    while :; do
        read -r key rest </proc/stat
        echo "${EPOCHREALTIME//[.,]/} $rest" >&3
        for pid in "$@"; do
            while read -r key value rest; do
                [[ "$key" != VmRSS: ]] || echo "${EPOCHREALTIME//[.,]/} $pid $value"
            done <"/proc/$pid/status"
        done
        sleep 0.2
    done >"$name.memory" 3>"$name.processors"
}

# These print the start of the first move and the end of the last, in Unix milliseconds, or 0 if no move finished.
moved_from() {
    { grep -o '"began_unix_ms":[0-9]*' "$1" || echo :0; } | sed -n '1s/.*://p'
}

moved_until() {
    local began took
    if began="$(last_of began_unix_ms "$1")"; then
        took="$(last_of took_ms "$1")" || true
    fi
    echo "$((${began:-0} + ${took:-0}))"
}

# Prints the CPU steal time over an interval, in percent.
#   stolen NAME FROM_MS UNTIL_MS
stolen() {
    awk -v from="$(($2 * 1000))" -v until="$(($3 * 1000))" '
        { all = $2 + $3 + $4 + $5 + $6 + $7 + $8 + $9 }
        $1 <= from { all_from = all; stolen_from = $9 }
        $1 <= until { all_until = all; stolen_until = $9 }
        END { printf "%.0f", (all_until > all_from) ? 100 * (stolen_until - stolen_from) / (all_until - all_from) : 0 }' "$WORK/$1.processors"
}

# Prints a report field, converted from microseconds to milliseconds.
in_ms() {
    awk -v us="$(last_of "$1" "$2")" 'BEGIN { if (us == "") print "–"; else printf "%.1f", us / 1000 }'
}

figure() {
    awk -v value="$(last_of "$1" "$2")" -v format="$3" 'BEGIN { if (value == "") print "–"; else printf format, value }'
}

# Prints table cells with the longest writes and reads (over whole moves, before them and during the fence) and errors.
#   pauses FILE
pauses() {
    local kind name
    for kind in write read; do
        for name in p50 p99 max; do
            printf ' %s |' "$(in_ms "${kind}_pause_${name}_us" "$1")"
        done
        printf ' %s | %s | %s |' "$(in_ms "${kind}_before_max_us" "$1")" "$(in_ms "${kind}_handover_p50_us" "$1")" \
            "$(in_ms "${kind}_handover_max_us" "$1")"
    done
    printf ' %s | %s |' "$(last_of errors "$1")" "$(($(last_of missing "$1") + $(last_of wrong "$1")))"
}

PAUSE_HEAD=" longest write p50 ms | p99 ms | max ms | before | while closed p50 | max |"
PAUSE_HEAD+=" longest read p50 ms | p99 ms | max ms | before | while closed p50 | max |"
PAUSE_HEAD+=" errors | missing or wrong |"
PAUSE_RULE="$(printf -- '---:|%.0s' {1..14})"

print_pauses() {
    local file="$WORK/pauses.json"
    printf '\n| moves | MB | total p50 ms |%s writes/s before | during | reads/s before | during |\n' "$PAUSE_HEAD"
    printf '|---:|---:|---:|%s---:|---:|---:|---:|\n' "$PAUSE_RULE"
    printf '| %s | %s | %s |%s' "$(last_of moves "$file")" "$(last_of megabytes "$file")" \
        "$(last_of total_p50_ms "$file")" "$(pauses "$file")"
    printf ' %s | %s | %s | %s |\n' "$(figure write_before_per_second "$file" %.0f)" \
        "$(figure write_during_per_second "$file" %.0f)" "$(figure read_before_per_second "$file" %.0f)" \
        "$(figure read_during_per_second "$file" %.0f)"
}

# Prints one row per size and system.
print_sizes() {
    local name file size
    printf '\n| system | keys in a request | MB | moves | total p50 ms |%s\n|---|---:|---:|---:|---:|%s\n' "$PAUSE_HEAD" "$PAUSE_RULE"
    for name in drover redis drover-pairs redis-pairs; do
        for size in $SIZES; do
            file="$WORK/$name-$size.json"
            [[ -s "$file" ]] || continue
            printf '| %s | %s | %s | %s | %s |%s\n' "${name%-*}" "$(last_of keys "$file")" "$size" "$(last_of moves "$file")" \
                "$(last_of total_p50_ms "$file")" "$(pauses "$file")"
        done
    done
}

print_copy() {
    local file="$WORK/copy.json"
    printf '\n| MB | loaded MB/s | copied MB/s | copied ÷ loaded |\n|---:|---:|---:|---:|\n| %s | %s | %s | %s |\n' \
        "$(last_of megabytes "$file")" "$(figure load_mb_per_second "$file" %.1f)" \
        "$(figure copy_mb_per_second "$file" %.1f)" "$(figure copy_to_load "$file" %.2f)"
}

# Prints one row per run and request type, then the median ratios.
print_busy() {
    local run file kind from
    printf '\n| run | requests | per second before | during | p50 ms before | during | p99 ms before | during | p99 during ÷ before |'
    printf ' stolen %% before | during | errors |\n|---:|---|%s\n' "$(printf -- '---:|%.0s' {1..10})"
    for kind in write read; do
        for ((run = 1; run <= BUSY_RUNS; run++)); do
            file="$WORK/busy-$run.json"
            from="$(moved_from "$file")"
            printf '| %s | %s | %s | %s |' "$run" "$kind" \
                "$(figure "${kind}_before_per_second" "$file" %.0f)" "$(figure "${kind}_during_per_second" "$file" %.0f)"
            printf ' %s | %s | %s | %s | %s |' \
                "$(in_ms "${kind}_before_p50_us" "$file")" "$(in_ms "${kind}_during_p50_us" "$file")" \
                "$(in_ms "${kind}_before_p99_us" "$file")" "$(in_ms "${kind}_during_p99_us" "$file")" \
                "$(figure "${kind}_p99_during_to_before" "$file" %.2f)"
            printf ' %s | %s | %s |\n' "$(stolen "busy-$run" $((from - BUSY_SECONDS_BEFORE * 1000)) "$from")" \
                "$(stolen "busy-$run" "$from" "$(moved_until "$file")")" "$(last_of errors "$file")"
        done
    done
    printf '\n%s clients, %s MB. Median of the ratios: %s for writes, %s for reads.\n' "$CLIENTS" "$BUSY_MEGABYTES" \
        "$(middle_ratio write)" "$(middle_ratio read)"
}

# Prints the median ratio, or the upper median for an even number of runs. A run without a ratio counts as the worst.
middle_ratio() {
    local file
    for file in "$WORK"/busy-*.json; do
        figure "$1_p99_during_to_before" "$file" '%.2f\n'
    done | sed 's/–/inf/' | sort -g | sed -n "$((BUSY_RUNS / 2 + 1))p"
}

# Prints each node's memory: after startup, idle after loading, before the first move, and the peak during the moves.
#   print_memory NAME
print_memory() {
    local json="$WORK/$1.json" from to
    from="$(moved_from "$json")"
    to="$(moved_until "$json")"
    printf '\n| node | MiB after the start | idle | before the moves | most during them | above before | above idle |\n'
    printf '|---:|---:|---:|---:|---:|---:|---:|\n'
    awk -v idle_until="$(($(last_of idle_until_unix_ms "$json") * 1000))" -v from="$((from * 1000))" -v to="$((to * 1000))" '
        !($2 in first) { order[++nodes] = $2 }
        !($2 in first) { first[$2] = $3 }
        $1 < idle_until { idle[$2] = $3 }
        $1 < from { before[$2] = $3 }
        $1 >= from && $1 <= to && $3 > most[$2] { most[$2] = $3 }
        END {
            for (n = 1; n <= nodes; n++) {
                pid = order[n]
                printf "| %d | %.0f | %.0f | %.0f | %.0f | %.0f | %.0f |\n", n, first[pid] / 1024, idle[pid] / 1024, before[pid] / 1024,
                    most[pid] / 1024, (most[pid] - before[pid]) / 1024, (most[pid] - idle[pid]) / 1024
            }
        }' "$WORK/$1.memory"
}

# Finds Redis, or unpacks Debian's packages. Unlike installing, unpacking starts no service and needs no root.
find_redis() {
    local unpacked="$CACHE/redis" package
    if have redis-server && have redis-cli; then
        REDIS_BIN="$(dirname "$(command -v redis-server)")"
        return
    fi
    if [[ ! -e "$unpacked/complete" ]]; then
        for package in redis-tools redis-server libjemalloc2 liblzf1 libatomic1; do
            unpack_package "$package" "$unpacked" ||
                die "cannot download Redis. Run: sudo apt-get update && sudo apt-get install -y redis-server"
        done
        touch "$unpacked/complete"
    fi
    REDIS_BIN="$unpacked/usr/bin"
    REDIS_LIBRARIES="$(echo "$unpacked"/usr/lib/*-linux-gnu)"
}

# Runs a Redis program with its libraries.
redis() {
    local program="$1"
    shift
    LD_LIBRARY_PATH="${REDIS_LIBRARIES:-}${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}" "$REDIS_BIN/$program" "$@"
}

# shellcheck disable=SC2317  # Called by `eventually`.
redis_is_ready() {
    redis redis-cli -p "$1" cluster info | grep -q cluster_state:ok
}

# Starts three servers without replicas. Each syncs every write to disk.
start_redis() {
    local n servers=()
    require_free_ports $((REDIS_PORT + 1)) $((REDIS_PORT + 2)) $((REDIS_PORT + 3))
    for n in 1 2 3; do
        mkdir -p "$NODES/redis-$n"
        LD_LIBRARY_PATH="${REDIS_LIBRARIES:-}" "$REDIS_BIN/redis-server" --port $((REDIS_PORT + n)) --bind 127.0.0.1 \
            --dir "$NODES/redis-$n" --save "" --appendonly yes --appendfsync always --cluster-enabled yes \
            >"$NODES/redis-$n.log" 2>&1 &
        PIDS+=("$!")
        servers+=("127.0.0.1:$((REDIS_PORT + n))")
    done
    eventually redis redis-cli --cluster create "${servers[@]}" --cluster-replicas 0 --cluster-yes
    for n in 1 2 3; do
        eventually redis_is_ready $((REDIS_PORT + n))
    done
}

#   measure_redis NAME MEGABYTES [options of drover-redis-bench]
measure_redis() {
    local name="$1" size="$2" ids
    shift 2
    say "$name: $size MB $*"
    start_redis
    ids="$(redis redis-cli -p $((REDIS_PORT + 1)) cluster myid),$(redis redis-cli -p $((REDIS_PORT + 2)) cluster myid)"
    # Redis client errors are part of the result and do not fail the script.
    LD_LIBRARY_PATH="${REDIS_LIBRARIES:-}" "$BIN/drover-redis-bench" --redis-cli "$REDIS_BIN/redis-cli" \
        --servers "127.0.0.1:$((REDIS_PORT + 1)),127.0.0.1:$((REDIS_PORT + 2))" --ids "$ids" --megabytes "$size" \
        --value-bytes "$VALUE_BYTES" --moves "$MOVES_OF_SIZES" --seconds "$SECONDS_BEFORE" "$@" >"$WORK/$name.json" || true
    [[ -s "$WORK/$name.json" ]] || die "the Redis benchmark produced no report"
    remove_nodes
}

! wanted redis || require_programs drover-redis-bench
LARGEST="${SIZES##* }"

if wanted pauses; then
    measure pauses --megabytes "$MEGABYTES" --moves "$MOVES"
fi
if wanted sizes; then
    for size in $SIZES; do
        measure "drover-$size" --megabytes "$size" --moves "$MOVES_OF_SIZES" --idle "$IDLE"
    done
fi
if wanted pairs; then
    for size in $SIZES; do
        measure "drover-pairs-$size" --megabytes "$size" --moves "$MOVES_OF_SIZES" --keys 2
    done
fi
if wanted copy; then
    measure copy --megabytes "$COPY_MEGABYTES" --moves 3 --clients 0 --max-rate 0 --idle "$IDLE"
fi
if wanted busy; then
    for ((run = 1; run <= BUSY_RUNS; run++)); do
        SECONDS_BEFORE="$BUSY_SECONDS_BEFORE" measure "busy-$run" --megabytes "$BUSY_MEGABYTES" --moves "$BUSY_MOVES" \
            --clients $((CLIENTS / 2)) --max-rate "$BUSY_RATE"
    done
fi
if wanted redis; then
    find_redis
    for size in $SIZES; do
        measure_redis "redis-$size" "$size"
        ! wanted pairs || measure_redis "redis-pairs-$size" "$size" --keys 2 --slots 1
    done
fi

printf 'Three nodes on loopback, %s CPUs, %s, %s-byte values%s.\n' "$(nproc)" \
    "$(processor)" "$VALUE_BYTES" \
    "$(if wanted redis; then echo ", Redis $(redis redis-server --version | grep -o 'v=[0-9.]*' | cut -c3-)"; fi)"
! wanted pauses || print_pauses
! { wanted sizes || wanted pairs || wanted redis; } || print_sizes
! wanted copy || print_copy
! wanted copy || print_memory copy
! wanted busy || print_busy
! wanted sizes || print_memory "drover-$LARGEST"
exit "$FAILED"
