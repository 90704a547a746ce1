# Measures three nodes with many groups and far more data than their block caches hold: their idle CPU time, puts, and
# gets from the block cache, the page cache and a slow disk.
#
#   MEGABYTES=2000    total size of the values, which have 1,000 bytes and compress about fivefold
#   DATA_GROUPS=200   each has a replica on every node
#   ROUNDS=3          samples of each figure
#   SECONDS_EACH=4    duration of each sample of requests
#   IDLE_SECONDS=10   duration of each idle sample, and of the pause before the first
#   READ_US=2000      delay of each read from the slow disk

# shellcheck shell=bash

MEGABYTES="${MEGABYTES:-2000}"
DATA_GROUPS="${DATA_GROUPS:-200}"
ROUNDS="${ROUNDS:-3}"
SECONDS_EACH="${SECONDS_EACH:-4}"
IDLE_SECONDS="${IDLE_SECONDS:-10}"
READ_US="${READ_US:-2000}"
KEYS=$((MEGABYTES * 1000))
source "$ROOT/scripts/benchmarks/lib/results.sh"

# Positions of eight-byte words in the control page of preload.c.
CLOCK_RATES=(19 22 27 30)
declare -A TABLE_READS=([mode]=32 [delay_us]=33)

# The nodes load the tests' fault injection library, which can delay their reads.
exec_node() {
    LD_PRELOAD="$WORK/preload.so" PRELOAD_CONTROL="$WORK/control" PRELOAD_DIR="$(realpath "$NODES")" exec "${@:2}"
}

#   set_words VALUE POSITION...
set_words() {
    local position
    for position in "${@:2}"; do
        python3 -c 'import struct, sys; sys.stdout.buffer.write(struct.pack("Q", int(sys.argv[1])))' "$1" |
            dd of="$WORK/control" bs=8 seek="$position" conv=notrunc status=none
    done
}

# Prints a field of the report of `drover bench`. Fails if a request fails or finds no value.
# Each run has its own seed, or it would find the keys of the previous one in the cache.
#   generate FIELD MIX KEYS [options]
generate() {
    query "select(.failed == 0 and .missed == 0).$1" bench --no-prefill --mix "$2" --keys "$3" --seconds "$SECONDS_EACH" \
        --seed "$RANDOM" --warm-up 500ms "${@:4}"
}

sample_idle() {
    local from
    from="$(cpu_ms "${PIDS[@]}")"
    sleep "$IDLE_SECONDS"
    keep idle $(($(cpu_ms "${PIDS[@]}") - from)) $((${#PIDS[@]} * IDLE_SECONDS * 10))
}

sample_gets() {
    local others
    keep block-cache "$(generate per_second get 1000)"
    keep page-cache "$(generate per_second get "$KEYS")"
    set_words 1 "${TABLE_READS[mode]}"
    keep slow-disk "$(generate per_second get "$KEYS")"
    # This is a separate run, because the extra client takes CPU time from the others.
    SECONDS_EACH=1 generate per_second get "$KEYS" >/dev/null &
    others="$!"
    keep beside "$(SECONDS_EACH=1 generate by_request.get.p50_us get 1 --clients 1)" 1000
    wait "$others"
    set_words 0 "${TABLE_READS[mode]}"
}

sample_puts() {
    keep puts "$(generate per_second put "$KEYS")"
}

# The Raft logs of many groups can take more space than the compressed rows.
require_space $((3 * MEGABYTES + 2000))
cc tests/testkit/src/preload/preload.c -o "$WORK/preload.so" -shared -fPIC -O2 -ldl -lpthread
truncate -s 4096 "$WORK/control"
set_words 1000000 "${CLOCK_RATES[@]}"
set_words "$READ_US" "${TABLE_READS[delay_us]}"

start_drover "$DROVER" drover "$DATA_GROUPS" "$KEYS"
# The planner then polls the nodes, but changes no route or leader.
eventually drover balance set mode repair
place_leaders
load_rows "$KEYS"
wait_for_compactions
sleep "$IDLE_SECONDS"
for sample in idle gets puts; do
    for ((round = 1; round <= ROUNDS; round++)); do "sample_$sample"; done
done

begin_table data Measurement "Median (range)"
print_single block-cache 0 "Gets from the block cache, per second"
print_single page-cache 0 "Gets from the page cache, per second"
print_single slow-disk 0 "Gets from a slow disk, per second"
print_single beside 2 "– median get of a cached key beside them, ms"
print_single puts 0 "Puts, per second"
print_single idle 1 "Idle CPU per node, % of a core"
echo "| Peak memory of any node, MiB | $(peak_mib | with_commas) |"
end_table "$ROUNDS samples on one cluster with $(ratio "$MEGABYTES" 1000) GB in $DATA_GROUPS data groups."
