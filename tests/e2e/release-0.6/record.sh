#!/usr/bin/env bash
# Writes cluster.tar.gz and backups.tar.gz into the current directory. Needs age-keygen, curl, etcdctl, jq and redis-cli, and in
# DROVER the absolute path of the release.
set -euo pipefail
export DROVER_CERTS_DIR=certs
# shellcheck source=tests/e2e/release-0.6/clients.sh
source "$(dirname "${BASH_SOURCE[0]}")/clients.sh"

OUT="$PWD" WORK="$(mktemp -d)"
cd "$WORK"
trap 'jobs -p | xargs -r kill -9; rm -rf "$WORK"' EXIT
export DROVER_ENDPOINTS=127.0.0.1:11920 DROVER_ACTOR=operator
ETCD=127.0.0.1:11922 REDIS=127.0.0.1:11923 AWS=127.0.0.1:11924 S3=127.0.0.1:11925
# Five years back, so that a test that depends on today's date fails from the first day.
SHIFT_MS=-157680000000
REDELIVER='--redis-redeliver=jobs*'

#   start [options of the server]
start() {
    "$DROVER" server --data node-1 --listen "$DROVER_ENDPOINTS" --shift-clock-ms="$SHIFT_MS" --etcd-listen "$ETCD" \
        --redis-listen "$REDIS" --aws-listen "$AWS" --s3-listen "$S3" --storage-flush-interval-ms 1h "$@" 2>>node.log &
    SERVER=$!
    for port in etcd redis aws s3; do
        eventually curl -fs --noproxy '*' "${TLS[@]}" "https://127.0.0.1:11921/readyz/$port"
    done
}

# A clean shutdown flushes the stores.
stop() {
    kill "$SERVER" && wait "$SERVER"
}

# Whether a read has built the index of its key, whose log is the only row of 512 bytes.
#   has_index COMMAND KEY [ARGUMENT]
has_index() {
    redis 'SELECT 1' "$*" >/dev/null
    drover --json scan --hex --keyspace redis-1 --prefix "$(hex "$2")0001" |
        jq -se 'any(.value_hex | length == 1024)'
}

# Whether a keyspace has COUNT rows whose keys match a pattern.
#   has_rows KEYSPACE PATTERN COUNT
has_rows() {
    [[ "$(drover --json scan --hex --keys-only --keyspace "$1" | jq -r .key_hex | grep -cE "$2")" == "$3" ]]
}

# Pops in database 2, and keeps the connection open without confirming.
pop() {
    redis-cli "${TLS[@]}" -u "rediss://$REDIS/2" -r 2 -i 3600 "$@" &
}

#   record_answers FUNCTION...
record_answers() {
    drover scan >native.txt
    for client; do
        $client >"$client.txt"
    done
}

age-keygen -o backup.key
drover cert ca && drover cert node 127.0.0.1 && drover cert client root
start "$REDELIVER"
drover balance set mode off
create_objects
s3 PUT shop
complete_upload "$(start_upload shop/parts)"
redis 'XGROUP CREATE events workers $ MKSTREAM'
write_rows 1
write_additions 1

PAIRS="$(seq 0 1499 | sed 's/.*/& m&/' | xargs)" MEMBERS="$(seq -f m%g -s ' ' 0 1499)"
redis 'SELECT 1' "ZADD zset $PAIRS" "HSET hash $PAIRS" "SADD set $MEMBERS" "RPUSH gaps $MEMBERS" "RPUSH short ${MEMBERS%% m200 *}" \
    'LREM gaps 1 m600' "SET paged $(content 2 | tr -d '\n') EX 86400" 'APPEND paged first'
for read in 'ZRANK zset m700' 'SRANDMEMBER set' 'HRANDFIELD hash' 'LINDEX gaps 700'; do
    # shellcheck disable=SC2086  # The words are separate arguments.
    eventually has_index $read
done
write_ranked 1

s3 PUT site && s3 PUT site/page -d 'no checksum was named'
configure tagging Tagging '<TagSet><Tag><Key>team</Key><Value>a</Value></Tag></TagSet>'
configure cors CORSConfiguration '<CORSRule><ID>app</ID><AllowedOrigin>https://*.app.test</AllowedOrigin><AllowedMethod>PUT</AllowedMethod>
    <AllowedHeader>X-Amz-*</AllowedHeader><ExposeHeader>ETag</ExposeHeader><MaxAgeSeconds>60</MaxAgeSeconds></CORSRule>'
configure publicAccessBlock PublicAccessBlockConfiguration '<BlockPublicAcls>true</BlockPublicAcls>'
configure ownershipControls OwnershipControls '<Rule><ObjectOwnership>BucketOwnerEnforced</ObjectOwnership></Rule>'

aws AmazonSQS.CreateQueue '{"QueueName": "failed"}'
aws AmazonSQS.CreateQueue '{"QueueName": "failing", "Attributes": {"VisibilityTimeout": "0", "RedrivePolicy":
    "{\"deadLetterTargetArn\": \"arn:aws:sqs:us-east-1:123456789012:failed\", \"maxReceiveCount\": 2}"}}'
queue failing SendMessage '"MessageBody": "dead letter"'
for _ in 1 2 3; do queue failing ReceiveMessage; done
queue failing PurgeQueue

# 5 MiB make several spans. The backup has them all, and two change before the flush.
content 80 | nl -nrz -w2 | sed 's,^,spans/,' | drover load - --format tsv
drover backup create spans --prefix spans/
drover put spans/05 flushed && drover del spans/25
BACKUP=(backup create backups --recipient "$(age-keygen -y backup.key)")
drover "${BACKUP[@]}"
stop

# The rest is only in the log.
start "$REDELIVER"
write_rows 2
write_additions 2
write_ranked 2
drover put spans/75 logged
s3 PUT gone && s3 DELETE gone

for key in deleted replaced rewritten; do BEFORE="$(drover --json put "r/$key" good | jq -r .commit_ts)"; done
drover del r/deleted
for key in created replaced rewritten; do drover put "r/$key" mistake; done
drover --json revert --prefix r/ --to "$BEFORE" --hold 1d --yes | jq -r '"--prefix r/ --to \(.to) --until \(.until) --undo \(.id)"' >undo
# A client writes what the revert wrote. Only the hidden markers tell the undo to keep it.
drover put r/rewritten good

redis 'SELECT 4' 'SET flushed 1' FLUSHDB "RPUSH queue '$(job 1)' '$(job 2)' '$(job 3)'" 'LPOP queue' >/dev/null
drover keyspace quota redis-4 --bytes 1
eventually prints OOM redis 'SELECT 4' 'RPUSH probe x'
redis 'SELECT 4' 'LPOP queue' >/dev/null
eventually has_rows redis-4 ^00006a 2

redis 'SELECT 2' 'RPUSH jobs confirmed a b c d e' 'RPUSH jobs:emptied only' 'EXPIRE jobs:emptied 86400' 'LPOP jobs' PING
POPPED=00706f7070656400
eventually has_rows redis-2 $POPPED 0
pop LPOP jobs 2
pop BRPOP jobs 0
pop BLPOP jobs:emptied 0
eventually has_rows redis-2 $POPPED 4
redis 'CONFIG SET notify-keyspace-events Ex'
drover "${BACKUP[@]}" --incremental

redis 'SET timer:due 1 EX 30' 'SET timer:later 1 EX 86400'
[[ "$(count_timers)" == 2 ]]
kill -9 "$SERVER"
jobs -p | xargs -r kill -9 || true
wait
# The tests resume when the first of them and the node's lease on its pops have expired.
SHIFT_MS=$((SHIFT_MS + 60000))
echo $(($(date +%s%3N) + SHIFT_MS)) >expected.json

# The release continues on a copy, to show what its clients get next.
SHARED=(read_rows read_additions read_ranked use_ranked read_bucket_settings use_dead_letter use_credit read_notification_setting use_redelivery)
mkdir killed && cp -a node-1 spans killed
start "$REDELIVER"
record_answers use_timers read_audit_log "${SHARED[@]}" use_revert use_spans
stop
rm -r node-1 spans && mv killed/* .
NOTES=(expected.json lease script)
# RocksDB's LOG files are diagnostics.
tar -czf "$OUT/cluster.tar.gz" --exclude=LOG --exclude='LOG.old.*' node-1 spans undo "${NOTES[@]}" ./*.txt

# It also restores its own backup. A lease on pops would keep the target from being empty.
rm -r node-1 ./*.txt
start
drover restore backups --identity backup.key --with-settings
stop
start "$REDELIVER"
record_answers "${SHARED[@]}"
stop
tar -czf "$OUT/backups.tar.gz" backups backup.key "${NOTES[@]}" ./*.txt
