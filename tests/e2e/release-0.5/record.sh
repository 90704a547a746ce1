#!/usr/bin/env bash
# Writes cluster.tar.gz and backups.tar.gz into the current directory. Needs age-keygen, curl, etcdctl, jq, redis-cli and strace,
# and in DROVER the absolute path of the release.
set -euo pipefail
export DROVER_CERTS_DIR=certs
# shellcheck source=tests/e2e/release-0.5/clients.sh
source "$(dirname "${BASH_SOURCE[0]}")/clients.sh"

OUT="$PWD" WORK="$(mktemp -d)"
cd "$WORK"
trap 'jobs -p | xargs -r kill -9; rm -rf "$WORK"' EXIT
export DROVER_ENDPOINTS=127.0.0.1:11920 DROVER_ACTOR=operator
ETCD=127.0.0.1:11922 REDIS=127.0.0.1:11923 AWS=127.0.0.1:11924 S3=127.0.0.1:11925
# Five years back, so that a test that depends on today's date fails from the first day.
SHIFT_MS=-157680000000

eventually() {
    for _ in {1..600}; do
        "$@" && return
        sleep 0.2
    done
    return 1
}

#   holds CONDITION COMMAND...
holds() {
    drover --json "${@:2}" | jq -e "$1"
}

# With this `txn.max_mutations`, 1,000 rows make a large transaction.
start() {
    "$DROVER" server --data node-1 --listen "$DROVER_ENDPOINTS" --shift-clock-ms="$SHIFT_MS" --etcd-listen "$ETCD" \
        --redis-listen "$REDIS" --aws-listen "$AWS" --s3-listen "$S3" --storage-flush-interval-ms 1h --txn-max-mutations 800 \
        --txn-lock-ttl-ms 1m 2>>node.log &
    SERVER=$!
    for port in etcd redis aws s3; do
        eventually curl -fs --noproxy '*' "${TLS[@]}" "https://127.0.0.1:11921/readyz/$port"
    done
}

# A clean shutdown flushes the stores.
stop() {
    kill "$SERVER" && wait "$SERVER"
}

# Fills a list in a large transaction. It reads two locks first, which postpones their expiries.
#   run_large DATABASE LIST ROWS
run_large() {
    local script="assert(redis.call('exists', '$2:lock', '$2:overdue') == 2) for n = 1, $3 do redis.call('rpush', '$2', n) end"
    redis "SELECT $1" "SET $2:lock mine EX 590" "SET $2:overdue mine EX 30" "EVAL \"$script\" 0"
}

# Whether a transaction in STATE holds more locks than one chunk has.
#   has_locks STATE
has_locks() {
    drover --json txn list | tee locks.json | jq -se "any(.status.state == \"$1\" and (.keys | length) > 2048)"
}

# Kills the node once a large transaction of several chunks has STATE, which also names its list. Slow syncs make that state last.
#   interrupt DATABASE STATE
interrupt() {
    strace -f -p "$SERVER" -o /dev/null -e trace=fdatasync -e inject=fdatasync:delay_enter=500ms &
    run_large "$1" "$2" 6200 &
    eventually has_locks "$2"
    kill -9 "$SERVER"
    wait
}

age-keygen -o backup.key
drover cert ca && drover cert node 127.0.0.1 && drover cert client root
start
drover balance set mode off
for n in 1 2 3 4; do etcd put history "$n" -w fields | sed -n 's/^"Revision" : //p' >"$n.revision"; done
etcd compact "$(cat 2.revision)"
drover --json put history native | jq -r .commit_ts >collected.timestamp
stop

# An hour later, the safe points pass those writes. Only the list of kept history protects etcd's.
SHIFT_MS=$((SHIFT_MS + 3600000))
start
drover put history later
eventually refused TOO_OLD drover get history --at "$(cat collected.timestamp)"
create_objects
s3 PUT shop && s3 PUT private
complete_upload "$(start_upload shop/parts)"
redis 'XGROUP CREATE events workers $ MKSTREAM' 'XGROUP CREATE events idle 0'
write_rows 1
write_additions 1
drover role create shop --keyspace s3 --read shop/
drover user create shop --role shop
for name in valid revoked; do drover --json access-key create shop --ttl never >$name.access-key; done
drover token create shop --ttl never >endless.token
drover keyspace quota s3 --bytes 1GiB
BACKUP=(backup create backups --with-tokens --recipient "$(age-keygen -y backup.key)")
drover "${BACKUP[@]}"
stop

# The rest is only in the log.
start
write_rows 2
write_additions 2
start_upload shop/open >upload
run_large 5 finished 1000
drover access-key revoke "$(jq -r .id revoked.access-key)"
drover keyspace create limited
drover put large "$(long 1)" --keyspace limited
drover keyspace quota limited --bytes 1KiB
eventually holds 'any(.keyspaces[]; .quota.exceeded)' keyspace list

for key in deleted replaced rewritten; do BEFORE="$(drover --json put "r/$key" good | jq -r .commit_ts)"; done
drover del r/deleted
for key in created replaced rewritten; do drover put "r/$key" mistake; done
drover --json revert --prefix r/ --to "$BEFORE" --hold 1d --yes | jq -r '"--prefix r/ --to \(.to) --until \(.until) --undo \(.id)"' >undo
# A client writes what the revert wrote. Only the receipts tell the undo to keep it.
drover put r/rewritten good
drover increment count && drover append count 0
drover "${BACKUP[@]}" --incremental
drover scan >native.txt

# A node runs only one large transaction at a time.
redis 'SELECT 6' 'SET first 1'
interrupt 6 prepared
start
interrupt 5 committed
jq -se 'map(.status.state) | sort == ["committed", "prepared"]' locks.json
# The tests resume when the transactions' locks have expired.
SHIFT_MS=$((SHIFT_MS + 60000))
echo $(($(date +%s%3N) + SHIFT_MS)) >expected.json

# The release continues on a copy, to show what its clients get next.
cp -a node-1 killed
start
for client in read_rows read_additions use_rows use_additions use_credentials \
    read_interrupted_transactions read_kept_history use_quotas use_revert; do
    $client >$client.txt
done
stop
rm -r node-1 && mv killed node-1

NOTES=(expected.json certs/cluster.key lease script upload endless.token ./*.access-key ./*.receipt ./*.txt)
# RocksDB's LOG files are diagnostics.
tar -czf "$OUT/cluster.tar.gz" --exclude=LOG --exclude='LOG.old.*' node-1 undo collected.timestamp ./*.revision "${NOTES[@]}"
tar -czf "$OUT/backups.tar.gz" backups backup.key "${NOTES[@]}"
