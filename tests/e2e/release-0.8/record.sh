#!/usr/bin/env bash
# Writes cluster.tar.gz and backups.tar.gz into the current directory. Needs curl, etcdctl, jq and redis-cli, and in DROVER the
# absolute path of the release.
set -euo pipefail
export DROVER_CERTS_DIR=certs
# shellcheck source=tests/e2e/release-0.8/clients.sh
source "$(dirname "${BASH_SOURCE[0]}")/clients.sh"

IDENTITY="$(realpath "$(dirname "${BASH_SOURCE[0]}")/../../../crates/tools/backup/src/format/golden/identity")"
OUT="$PWD" WORK="$(mktemp -d)"
cd "$WORK"
trap 'jobs -p | xargs -r kill -9; rm -rf "$WORK"' EXIT
export DROVER_ENDPOINTS=127.0.0.1:11960 DROVER_ACTOR=operator
ETCD=127.0.0.1:11962 REDIS=127.0.0.1:11963 AWS=127.0.0.1:11964 S3=127.0.0.1:11965
# Five years back, so that a test that depends on today's date fails from the first day.
SHIFT_MS=-157680000000

wait_for_ports() {
    for port in etcd redis aws s3; do
        eventually curl -fs --noproxy '*' "${TLS[@]}" "https://127.0.0.1:11961/readyz/$port"
    done
}

start() {
    "$DROVER" server --data node-1 --listen "$DROVER_ENDPOINTS" --shift-clock-ms="$SHIFT_MS" --etcd-listen "$ETCD" \
        --redis-listen "$REDIS" --aws-listen "$AWS" --s3-listen "$S3" --storage-flush-interval-ms 1h 2>>node.log &
    SERVER=$!
    wait_for_ports
}

# A clean shutdown flushes the stores.
stop() {
    kill "$SERVER" && wait "$SERVER"
}

# Queues two jobs and pops one. The connection stays open without confirming it.
#   take_job COMMAND LIST FORMAT
take_job() {
    redis 'SELECT 2' "RPUSH $2 '${3//DIGIT/1}' '${3//DIGIT/2}'"
    redis-cli "${TLS[@]}" -u "rediss://$REDIS/2" -r 2 -i 3600 "$1" "$2" 0 &
    eventually prints '\(integer\) 1' redis 'SELECT 2' "LLEN $2"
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
    tar -czf "$OUT/$1.tar.gz" --exclude=LOG --exclude='LOG.old.*' "${@:2}" expected.json lease script ./*.txt
    rm ./*.txt
}

cp "$IDENTITY" backup.key
drover cert ca --lifetime 100y && drover cert node 127.0.0.1 && drover cert client root --overwrite --lifetime 99y

# The cluster descends from another.
start
drover put restored value | grep -oE '[0-9]+\.[0-9]+' >source.timestamp
drover backup create source
stop
rm -r node-1
start
drover restore source
drover balance set mode off

create_objects
write_rows 1
drover role create reader --read orders/ && drover user create app --role reader
drover --json token create app --ttl never | jq -r .token >app.token
drover keyspace create dropped
drain dropped --keyspace dropped --prefix k
drover keyspace drop dropped --yes
drain orders --prefix orders/
drain orders --prefix orders/ --token-file app.token
drover put orders/1 first
BACKUP=(backup create backups --recipient "$(grep -o 'age1.*' backup.key)")
drover "${BACKUP[@]}"
stop

# The rest is only in the log.
start
write_rows 2
drain orders
drain copy --prefix orders/ --initial --no-ack
printf 'put orders/2 second\nincrement orders/count 2\ndel orders/1\n' | drover txn run
take_job BRPOP celery \
    '{"body": "DIGIT", "properties": {"correlation_id": "DIGIT", "delivery_tag": "1bfbc086-b020-40cb-af18-c22650d4b3aDIGIT"}}'
take_job BRPOP queue:default '{"class":"Job","args":[],"jid":"a0000000000000000000000DIGIT"}'
take_job BLPOP rq:queue:default job-DIGIT
drover "${BACKUP[@]}" --incremental
# The node dies first, so that it sees no connection close.
kill -9 "$SERVER"
jobs -p | xargs -r kill -9 || true
wait

# The tests resume when the node's lease on its pops has expired.
SHIFT_MS=$((SHIFT_MS + 60000))
echo $(($(date +%s%3N) + SHIFT_MS)) >expected.json

# The release continues on a copy, to show what its clients get next.
SHARED=(read_rows read_feeds read_ancestors use_jobs_in_flight)
cp -a node-1 killed
start
record_answers "${SHARED[@]}" read_history_id use_feeds use_timestamp_of_the_source
stop
rm -r node-1 && mv killed node-1
archive cluster node-1 app.token source.timestamp

# It also restores its own backup.
rm -r node-1
start
drover restore backups --identity backup.key --with-settings
wait_for_ports
record_answers "${SHARED[@]}"
stop
archive backups backups backup.key
