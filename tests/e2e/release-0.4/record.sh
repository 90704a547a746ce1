#!/usr/bin/env bash
# Writes cluster.tar.gz and backups.tar.gz into the current directory. Needs age-keygen, curl, etcdctl, jq and redis-cli,
# and the release as `drover` in PATH.
set -euo pipefail
# shellcheck source=tests/e2e/release-0.4/clients.sh
source "$(dirname "${BASH_SOURCE[0]}")/clients.sh"

OUT="$PWD" WORK="$(mktemp -d)"
cd "$WORK"
trap 'jobs -p | xargs -r kill -9; rm -rf "$WORK"' EXIT
export DROVER_ENDPOINTS=127.0.0.1:11920 DROVER_ACTOR=operator ETCD=127.0.0.1:11922 REDIS=127.0.0.1:11923 AWS=127.0.0.1:11924
# Five years back, so that a test that depends on today's date fails from the first day.
SHIFT_MS=-157680000000

#   wait_for CONDITION COMMAND...
wait_for() {
    for _ in {1..600}; do
        drover --json "${@:2}" | jq -e "$1" && return
        sleep 0.1
    done
    return 1
}

start() {
    drover server --data node-1 --listen "$DROVER_ENDPOINTS" --shift-clock-ms="$SHIFT_MS" --etcd-listen "$ETCD" \
        --redis-listen "$REDIS" --aws-listen "$AWS" --sqs-keyspace queues --storage-flush-interval-ms 1h \
        --migration-chunk-bytes 16KiB 2>>node.log &
    SERVER=$!
    wait_for '[.keyspaces[]? | select(.served.state == "attached")] | length >= 4' keyspace list
}

age-keygen -o backup.key
start
drover balance set mode off
drover group create --nodes 1
create_objects
write_rows 1
for n in {100..299}; do printf 'e/%s\t%08000d\n' "$n" "$n"; done >rows.tsv
drover load rows.tsv
drover backup create backups --recipient "$(age-keygen -y backup.key)"

# A clean shutdown flushes the stores. The rest is only in the log and its table files.
kill "$SERVER" && wait "$SERVER"
start
write_rows 2
drover increment count
drover append count 0
drover route move 1 --from e/ --to-key e0 --to-group 3 --max-rate 128KiB
wait_for '.progress.bytes_copied > 300000' job show 1
drover job pause 1
# One key is behind the position of the copy, and one is ahead of it.
drover put e/100 late && drover del e/299
drover backup create backups --incremental --recipient "$(age-keygen -y backup.key)"
drover scan >native.txt
read_rows >read_rows.txt
kill -9 "$SERVER"
wait
ls node-1/groups/3/tables/*.sst
echo $(($(date +%s%3N) + SHIFT_MS)) >expected.json

# The release continues on a copy, to show what its clients get next.
cp -a node-1 killed
start
use_rows >use_rows.txt
kill "$SERVER" && wait "$SERVER"
rm -r node-1 && mv killed node-1

NOTES=(expected.json lease script ./*.receipt ./*.txt)
# RocksDB's LOG files are diagnostics.
tar -czf "$OUT/cluster.tar.gz" --exclude=LOG --exclude='LOG.old.*' node-1 "${NOTES[@]}"
tar -czf "$OUT/backups.tar.gz" backups backup.key "${NOTES[@]}"
