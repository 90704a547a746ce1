# Compares the S3 port of three Drover nodes with one MinIO server on three drives. The same load generator drives fresh
# nodes of each, in alternating order. Prints the medians and ranges over the rounds, and those of each round's ratio.
#
# Both get the same requests, with signed heads and unsigned bodies, and both sync a write before they answer. But Drover
# checks no signature without TLS. MinIO has no peers to call, since its distributed mode refuses loopback addresses in a
# container, and it stores 1.5 times the data (two shards and one of parity) where Drover stores three copies.
#
#   ROUNDS=3            fresh clusters per system
#   SECONDS_EACH=3      duration of each measurement; small puts run three times as long
#   ROWS="get list put large"    a selection; they run in this order
#   KEYS=3000           objects in the bucket
#   PAGE=500            objects in a page, which three clients list
#   OBJECTS=6           large puts this many objects at once on fresh nodes, and then gets them with as many clients
#   LARGE_MIB=64   CLIENTS=64   VALUE_BYTES=4096   GROUPS_OF_DROVER=3

# shellcheck shell=bash

ALL_ROWS="get list put large"
ROWS="${ROWS:-$ALL_ROWS}"
ROUNDS="${ROUNDS:-3}"
SECONDS_EACH="${SECONDS_EACH:-3}"
CLIENTS="${CLIENTS:-64}"
KEYS="${KEYS:-3000}"
PAGE="${PAGE:-500}"
VALUE_BYTES="${VALUE_BYTES:-4096}"
OBJECTS="${OBJECTS:-6}"
LARGE_MIB="${LARGE_MIB:-64}"
PEER=MinIO
source "$ROOT/scripts/benchmarks/lib/results.sh"

generate() {
    "$BIN/drover-s3-bench" --endpoints "$ENDPOINTS" --access-key "$S3_ACCESS_KEY" --secret-key "$S3_SECRET_KEY" \
        --keys "$KEYS" --value-bytes "$VALUE_BYTES" --clients "$CLIENTS" --page "$PAGE" --seconds "$SECONDS_EACH" "$@"
}

start_system() {
    if [[ "$1" == MinIO ]]; then
        ENDPOINTS="${PORT_NODES%%,*}"
        start_minio
    else
        ENDPOINTS="$PORT_NODES"
        SERVE=s3 start_drover "$DROVER" drover "$GROUPS_OF_DROVER" "$GROUPS_OF_DROVER"
        place_leaders
    fi
    KEYS=3 CLIENTS=3 VALUE_BYTES=1 eventually generate fill --bucket ready
}

# Divides the chunks evenly among the groups. Their rows start with 00 00 64 and a random id.
divide_chunks() {
    local n
    for ((n = 1; n < GROUPS_OF_DROVER; n++)); do
        move_tail $((n + 1)) "$(printf 000064%04x $((65536 * n / GROUPS_OF_DROVER)))" --keyspace s3 --hex
    done
}

measure_small() {
    start_system "$1"
    [[ "$1" == MinIO ]] || divide_keyspace s3 "$KEYS"
    generate fill >/dev/null
    SECONDS_EACH=1 generate get >/dev/null
    ! has_row get || record "$1-get" generate get
    ! has_row list || CLIENTS=3 record "$1-list" generate list
    # A short run would depend on whether a memtable flush falls into it.
    ! has_row put || SECONDS_EACH=$((3 * SECONDS_EACH)) record "$1-put" generate put
    remove_nodes
}

#   measure_transfer SYSTEM-ROW WORKLOAD
measure_transfer() {
    keep "$1.mib" "$(generate "$2" | jq ".per_second * $LARGE_MIB")"
}

measure_large() {
    local KEYS="$OBJECTS" CLIENTS="$OBJECTS" VALUE_BYTES=$((LARGE_MIB << 20))
    start_system "$1"
    [[ "$1" == MinIO ]] || divide_chunks
    measure_transfer "$1-large:put" fill
    # Followers and flushes may lag behind the last response.
    sleep "$SECONDS_EACH"
    measure_transfer "$1-large:get" get
    remove_nodes
}

check_rows
! has_row list || ((KEYS > PAGE)) || die "KEYS must exceed PAGE"
have minio || conda_install "$CACHE/minio-$MINIO_RELEASE" "minio-server=$MINIO_RELEASE" ||
    die "cannot install MinIO; install micromamba, or put minio on the PATH"
require_programs drover-s3-bench
for ((round = 1; round <= ROUNDS; round++)); do
    [[ "$ROWS" == large ]] || in_turn "$round" measure_small MinIO drover
    ! has_row large || in_turn "$round" measure_large MinIO drover
done

begin_table s3 Measurement MinIO Drover "÷ MinIO"
for row in put get; do
    print_rate "$row" "${row^}s of $(with_commas <<<"$VALUE_BYTES") bytes, $CLIENTS clients"
done
print_row list.p50_ms 2 "A page of $PAGE objects: median, ms"
for row in put get; do
    print_row "large:$row.mib" 0 "${row^}s of $LARGE_MIB MiB, $OBJECTS clients, MiB per second"
done
end_table "Median (range) of $ROUNDS rounds on fresh nodes with $(with_commas <<<"$KEYS") objects, against MinIO $(minio --version | sed -n '1s/.*RELEASE.\(.\{10\}\).*/of \1/p')."
check_failures
