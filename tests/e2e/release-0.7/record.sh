#!/usr/bin/env bash
# Writes cluster.tar.gz, backups.tar.gz and standby.tar.gz into the current directory. Needs curl, etcdctl, jq and
# redis-cli, and in DROVER the absolute path of the release.
set -euo pipefail
export DROVER_CERTS_DIR=certs
# shellcheck source=tests/e2e/release-0.7/clients.sh
source "$(dirname "${BASH_SOURCE[0]}")/clients.sh"

IDENTITY="$(realpath "$(dirname "${BASH_SOURCE[0]}")/../../../crates/tools/backup/src/format/golden/identity")"
OUT="$PWD" WORK="$(mktemp -d)"
cd "$WORK"
trap 'jobs -p | xargs -r kill -9; rm -rf "$WORK"' EXIT
export DROVER_ENDPOINTS=127.0.0.1:11950 DROVER_ACTOR=operator
ETCD=127.0.0.1:11952 REDIS=127.0.0.1:11953 AWS=127.0.0.1:11954 S3=127.0.0.1:11955

# The dates are long past, so that a test that depends on today's date fails from the first day.
#   set_clock DATE
set_clock() {
    SHIFT_MS=$(($(date -ud "$1" +%s%3N) - $(date +%s%3N)))
}

# A standby's ports are never ready, so this waits only for the node.
start_node() {
    "$DROVER" server --data node-1 --listen "$DROVER_ENDPOINTS" --shift-clock-ms="$SHIFT_MS" --etcd-listen "$ETCD" \
        --redis-listen "$REDIS" --aws-listen "$AWS" --s3-listen "$S3" --storage-flush-interval-ms 1h 2>>node.log &
    SERVER=$!
    eventually drover scan --limit 1
}

wait_for_ports() {
    for port in etcd redis aws s3; do
        eventually curl -fs --noproxy '*' "${TLS[@]}" "https://127.0.0.1:11951/readyz/$port"
    done
}

start() {
    start_node
    wait_for_ports
}

# A clean shutdown flushes the stores.
stop() {
    kill "$SERVER" && wait "$SERVER"
}

crash() {
    jobs -p | xargs -r kill -9
    wait
}

# The tests resume at this time, which is after the midnight at which an upload is overdue.
resume() {
    set_clock '2022-01-03 00:20'
    date -ud '2022-01-03 00:20' +%s%3N >expected.json
}

#   record_answers FUNCTION...
record_answers() {
    drover scan >native.txt
    for client; do
        $client >"$client.txt"
    done
}

#   archive NAME FILE...
archive() {
    # RocksDB's LOG files are diagnostics.
    tar -czf "$OUT/$1.tar.gz" --exclude=LOG --exclude='LOG.old.*' "${@:2}" expected.json lease script ./*.upload ./*.txt
    rm ./*.txt
}

#   rule ID PREFIX STATUS
rule() {
    echo "<Rule><ID>$1</ID><Filter><Prefix>$2</Prefix></Filter><Status>$3</Status>" \
        "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload></Rule>"
}

cp "$IDENTITY" backup.key
drover cert ca --lifetime 100y && drover cert node 127.0.0.1
for name in revoked valid; do
    drover cert client root --overwrite --lifetime 99y
    mkdir $name && cp certs/client.root.* $name
done
cp certs/ca.crt old-ca.crt

set_clock '2022-01-01 12:00'
start
drover balance set mode off
s3 PUT site
configure lifecycle LifecycleConfiguration "$(rule temporary tmp/ Enabled)$(rule paused kept/ Disabled)"
echo "site/tmp/a?uploadId=$(s3 POST 'site/tmp/a?uploads' | elements UploadId)" >overdue.upload
s3 POST 'site/kept/a?uploads'
drover cert revoke revoked/client.root.crt
eventually test -s node-1/revocations
stop
rm certs/ca.crl

set_clock '2022-01-02 23:30'
start
create_objects
write_rows 1
for name in held free bulk; do
    drover keyspace create $name
    drover put k old --keyspace $name
done
drover put a full && drover put deleted full
drover hold set audit --lease 1d --keyspaces held
# The backup's hold would cover all keyspaces, so it ends before the tests resume.
BACKUP=(backup create backups --recipient "$(grep -o 'age1.*' backup.key)" --hold 20m)
drover "${BACKUP[@]}"
cp -a backups first-backup
stop

# The rest is only in the log.
start
write_rows 2
for name in held free; do drover put k new --keyspace $name; done
drover hold set audit --lease 2d
drover balance set leader_zones east,west
drover put a incremental && drover del deleted && drover keyspace create later
content 60 | nl -nrz -w2 | drover load - --format tsv --keyspace bulk
MEMBERS="$(seq -f member-%g -s ' ' 600)"
redis 'SELECT 1' "SADD due $MEMBERS" 'EXPIRE due 1200' "SADD later $MEMBERS" 'EXPIRE later 86400'
eventually prints '^2$' eval 'row_keys redis-1 000065 | wc -l'
drover "${BACKUP[@]}" --incremental
redis 'SELECT 1' "SADD replaced $MEMBERS"
redis 'SELECT 1' 'SET replaced short'
(($(row_keys redis-1 "$(hex replaced)" | wc -l) > 600))
row_keys redis-1 000065 >timers
crash
ls node-1/{raftlog,groups}/OWNER

# The release continues on a copy, to show what its clients get next.
resume
SHARED=(read_rows read_native_rows read_lifecycle_rules use_lifecycle_rules use_sweeper_timers)
cp -a node-1 killed
start
record_answers "${SHARED[@]}" read_leader_zones use_holds use_revocations use_sweeper_walk
stop
rm -r node-1 && mv killed node-1
archive cluster node-1 timers old-ca.crt {valid,revoked}/client.root.{crt,key}

# It also restores its own backup.
rm -r node-1
resume
start
drover restore backups --identity backup.key --with-settings
wait_for_ports
record_answers "${SHARED[@]}" read_leader_zones
stop
archive backups backups backup.key timers

# A standby has applied the full backup, and a part of the incremental one.
rm -r node-1
set_clock '2022-01-03 00:10'
start
"$DROVER" standby follow first-backup --identity backup.key &
eventually prints 'consistent at +[0-9]' drover standby status
kill $! && { wait $! || true; }
"$DROVER" standby follow backups --identity backup.key --max-rate 100KB --parallel 1 &
eventually drover get 01 --keyspace bulk >/dev/null
kill -9 $!
refused 'has no value' drover get 60 --keyspace bulk
crash

resume
cp -a node-1 killed
for promotion in use_last_applied use_newest_backup; do
    start_node
    record_answers read_standby $promotion
    wait_for_ports
    [[ $promotion == use_last_applied ]] || read_rows >read_rows.txt
    stop
    rm -r node-1 && cp -a killed node-1
done
archive standby node-1 backups backup.key
