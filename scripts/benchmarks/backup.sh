# Compares `drover backup create` with `dump`, and `restore` with `load`, on three nodes. Each import gets a fresh
# cluster. Prints a Markdown table with the CLI's peak memory. Needs about eight times the size in disk space.
#
#   MEGABYTES=1000     total size of the random values
#   VALUE_BYTES=1000   GROUPS_OF_DROVER=3

# shellcheck shell=bash

MEGABYTES="${MEGABYTES:-1000}"
VALUE_BYTES="${VALUE_BYTES:-1000}"
ROWS=$((MEGABYTES * 1000000 / VALUE_BYTES))
declare -A TOOK

fresh_cluster() {
    remove_nodes
    start_drover "$DROVER" node "$GROUPS_OF_DROVER" "$ROWS"
    eventually drover hold list
}

measure() {
    local seconds user kib
    timed "$DROVER" --timeout 60s "$@"
    grep -qw "$ROWS rows" "$WORK/out" || die "$1 did not handle $ROWS rows: $(<"$WORK/out")"
    read -r seconds user kib <"$WORK/time"
    TOOK[$1]="$seconds"
    printf '| %s | %s | %s | %.1f | %d |\n' "$1" "$seconds" "$user" "$(ratio "$MEGABYTES" "$seconds")" $((kib / 1024))
    rm -f "$WORK/rows.tsv"
}

# Sorted like a dump, which is the fastest order for `load`.
random_rows "$ROWS" "$VALUE_BYTES" | tr , '\t' >"$WORK/rows.tsv"
printf '%s MB in %s-byte values, %s data groups, %s CPUs.\n\n' "$MEGABYTES" "$VALUE_BYTES" "$GROUPS_OF_DROVER" "$(nproc)"
printf '| command | seconds | user CPU seconds | MB/s | peak MiB |\n|---|---:|---:|---:|---:|\n'
fresh_cluster
measure load "$WORK/rows.tsv"
# The first reader meets cold caches and the load's compactions, so it is not measured.
drover dump &>/dev/null
measure backup create "$WORK/backups"
measure dump -o "$WORK/rows.tsv"
fresh_cluster
measure restore "$WORK/backups"
printf '\nspeed of backup ÷ dump: %.2f; of restore ÷ load: %.2f\n' \
    "$(ratio "${TOOK[dump]}" "${TOOK[backup]}")" "$(ratio "${TOOK[load]}" "${TOOK[restore]}")"
