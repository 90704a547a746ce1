# Compares the S3 port of three Drover nodes with one MinIO server on three drives. The same load generator drives fresh
# nodes of each, in alternating order. Prints the medians and ranges over the rounds, and those of each round's ratio.
#
# Both get the same requests, with signed heads and unsigned bodies, and both sync a write before they answer. But Drover
# checks no signature without TLS. MinIO has no peers to call, since its distributed mode refuses loopback addresses in a
# container, and it stores 1.5 times the data (two shards and one of parity) where Drover stores three copies.
#
#   ROUNDS=3            fresh clusters per system
#   SECONDS_EACH=3      duration of each measurement; small puts run three times as long
#   ROWS="get list put large memory"    a selection; they run in this order
#   SYSTEMS="MinIO drover"              a selection
#   KEYS=10000          objects in the bucket; list also reads one with a tenth of them
#   PAGE=500            objects in a page, which three clients list
#   OBJECTS=6           large puts this many objects at once on fresh nodes, and then gets them with as many clients
#   UPLOADS=16          memory does the same with this many, in one round; it needs about 8 GB of disk
#   LARGE_MIB=64   CLIENTS=64   VALUE_BYTES=4096   GROUPS_OF_DROVER=3

# shellcheck shell=bash

ALL_ROWS="get list put large memory"
ROWS="${ROWS:-$ALL_ROWS}"
SYSTEMS="${SYSTEMS:-MinIO drover}"
ROUNDS="${ROUNDS:-3}"
SECONDS_EACH="${SECONDS_EACH:-3}"
CLIENTS="${CLIENTS:-64}"
KEYS="${KEYS:-10000}"
PAGE="${PAGE:-500}"
VALUE_BYTES="${VALUE_BYTES:-4096}"
OBJECTS="${OBJECTS:-6}"
UPLOADS="${UPLOADS:-16}"
LARGE_MIB="${LARGE_MIB:-64}"
PEER=MinIO
ACCESS_KEY=bench SECRET_KEY=bench-secret
source "$ROOT/scripts/benchmarks/ports.sh"

generate() {
    "$BIN/drover-s3-bench" --endpoints "$ENDPOINTS" --access-key "$ACCESS_KEY" --secret-key "$SECRET_KEY" \
        --keys "$KEYS" --value-bytes "$VALUE_BYTES" --clients "$CLIENTS" --page "$PAGE" --seconds "$SECONDS_EACH" "$@"
}

start_minio() {
    require_free_ports 12471
    # MINIO_CI_CD allows drives on the root file system.
    env -i PATH="$PATH" HOME="$NODES/home" MINIO_ROOT_USER="$ACCESS_KEY" MINIO_ROOT_PASSWORD="$SECRET_KEY" \
        MINIO_UPDATE=off MINIO_BROWSER=off MINIO_CALLHOME_ENABLE=off MINIO_CI_CD=on \
        minio server --address "$ENDPOINTS" "$NODES"/minio-{1,2,3} &>"$NODES/minio.log" &
    PIDS+=("$!")
}

start_system() {
    # The previous cluster's writes and deletions would delay this one's syncs.
    sync --file-system "$NODES"
    if [[ "$1" == MinIO ]]; then
        ENDPOINTS="${PORT_NODES%%,*}"
        start_minio
    else
        ENDPOINTS="$PORT_NODES"
        SERVE=s3 start_drover "$DROVER" drover "$GROUPS_OF_DROVER" "$GROUPS_OF_DROVER"
    fi
    KEYS=3 CLIENTS=3 VALUE_BYTES=1 eventually generate fill --bucket ready
}

# Divides the chunks evenly among the groups. Their rows start with 00 00 64 and a random id.
divide_chunks() {
    local n route buckets=(drover --keyspace s3 --hex)
    for ((n = 1; n < GROUPS_OF_DROVER; n++)); do
        route="$(last_of route <("${buckets[@]}" --json route list))"
        eventually "${buckets[@]}" route move "$route" --to-group $((n + 1)) --max-pause 10s --wait \
            --from "$(printf 000064%04x $((65536 * n / GROUPS_OF_DROVER)))"
    done
}

# Records a workload, with its throughput and the CPU time of all nodes for each request.
#   measure SYSTEM-ROW WORKLOAD [options]
measure() {
    local before report="$WORK/report.json"
    before="$(cpu_ms "${PIDS[@]}")"
    record "$1" generate "${@:2}"
    [[ -s "$report" ]] || return 0
    ratio $(($(cpu_ms "${PIDS[@]}") - before)) "$(last_of count "$report")" >>"$RESULTS/$1.cpu_ms"
    last_of per_second "$report" | awk -v bytes="$VALUE_BYTES" '{ print $1 * bytes / 2 ^ 20 }' >>"$RESULTS/$1.mib"
}

# Measures a page of $system in the bucket `bench` or `tenth`.
measure_page() {
    local KEYS="$KEYS" CLIENTS=3
    [[ "$1" == bench ]] || KEYS=$((KEYS / 10))
    measure "$system-list:$1" list --bucket "$1"
}

measure_small() {
    local system="$1"
    [[ "$SYSTEMS" == *"$1"* ]] || return 0
    start_system "$1"
    [[ "$1" == MinIO ]] || divide_keyspace s3 "$KEYS"
    generate fill >/dev/null
    ! has_row list || KEYS=$((KEYS / 10)) generate fill --bucket tenth >/dev/null
    SECONDS_EACH=1 generate get >/dev/null
    ! has_row get || measure "$1-get" get
    ! has_row list || in_turn "$round" measure_page tenth bench
    # A short run would depend on whether a memtable flush falls into it.
    ! has_row put || SECONDS_EACH=$((3 * SECONDS_EACH)) measure "$1-put" put
    remove_nodes
}

# Measures $row with $OBJECTS.
measure_large() {
    local KEYS="$OBJECTS" CLIENTS="$OBJECTS" VALUE_BYTES=$((LARGE_MIB << 20)) n=0 peak
    [[ "$SYSTEMS" == *"$1"* ]] || return 0
    start_system "$1"
    [[ "$1" == MinIO ]] || divide_chunks
    measure "$1-$row:put" fill
    # Followers and flushes may lag behind the last response.
    sleep "$SECONDS_EACH"
    for peak in $(peak_mib); do
        n=$((n + 1))
        echo "$peak" >>"$RESULTS/$1-$row:put.peak_$n"
    done
    measure "$1-$row:get" get
    remove_nodes
}

print_cpu() {
    print_row "$1.cpu_ms" "$2" "– CPU time of all nodes, ms per request"
}

#   print_large ROW LABEL
print_large() {
    local verb
    for verb in put get; do
        print_row "$1:$verb.mib" 0 "${verb^}s of $LARGE_MIB MiB, $2, MiB per second"
        print_cpu "$1:$verb" 0
    done
}

check_rows
[[ "$SYSTEMS" =~ ^(MinIO|drover)(\ (MinIO|drover))?$ ]] || die "SYSTEMS must name MinIO, drover or both"
! has_row list || ((KEYS / 10 > PAGE)) || die "a tenth of KEYS must exceed PAGE"
have minio || conda_install "$CACHE/minio-$MINIO_RELEASE" "minio-server=$MINIO_RELEASE" ||
    die "cannot install MinIO; install micromamba, or put minio on the PATH"
require_programs drover-s3-bench
for ((round = 1; round <= ROUNDS; round++)); do
    [[ ! "$ROWS" =~ get|list|put ]] || in_turn "$round" measure_small MinIO drover
    ! has_row large || row=large in_turn "$round" measure_large MinIO drover
done
! has_row memory || row=memory OBJECTS="$UPLOADS" in_turn 1 measure_large MinIO drover

print_header "one MinIO $(minio --version | awk 'NR == 1 { print $3 }') on three drives"
for row in put get; do
    print_rate "$row" "${row^}s of $VALUE_BYTES bytes, $CLIENTS clients"
    print_cpu "$row" 2
done
print_row list:tenth.p50_ms 2 "A page of $PAGE of $((KEYS / 10)) objects: median, ms"
print_cpu list:tenth 2
print_row list:bench.p50_ms 2 "A page of $PAGE of $KEYS objects: median, ms"
print_cpu list:bench 2
! has_row list || printf '| – median ÷ that of the smaller bucket | %s | %s | |\n' \
    "$(ratio_cell MinIO-list:{tenth,bench}.p50_ms)" "$(ratio_cell drover-list:{tenth,bench}.p50_ms)"
print_large large "$OBJECTS clients"
ROUNDS=1
print_large memory "$UPLOADS clients, one round"
for n in 1 2 3; do
    print_row "memory:put.peak_$n" 0 "Peak memory of node $n during $UPLOADS puts, MiB"
done
check_failures
