#!/usr/bin/env bash
# Writes cluster.tar.gz and backups.tar.gz into the current directory. Needs jq, and the release as `drover` in PATH.
set -euo pipefail

OUT="$PWD" WORK="$(mktemp -d)"
cd "$WORK"
trap 'jobs -p | xargs -r kill -9; rm -rf "$WORK"' EXIT
export DROVER_ENDPOINTS=127.0.0.1:11920 DROVER_ACTOR=operator
# Five years back, so that a test that depends on today's date fails from the first day.
SHIFT_MS=-157680000000

start() {
    drover server --data node-1 --listen "$DROVER_ENDPOINTS" --shift-clock-ms="$SHIFT_MS" \
        --storage-flush-interval-ms 1h --migration-chunk-bytes 16KiB 2>>node.log &
    SERVER=$!
    wait_for '.verdict == "healthy"' health
}

#   wait_for CONDITION COMMAND...
wait_for() {
    for _ in {1..300}; do
        drover --json "${@:2}" | jq -e "$1" && return
        sleep 0.1
    done
    return 1
}

#   expect ARCHIVE STAGE FILTER COMMAND...
expect() {
    drover --json "${@:4}" | jq -cs --arg line "${*:4}" "{outputs: {$2: {(\$line): map($3)}}}" >>"$1.jsonl"
}

#   note ARCHIVE NAME VALUE
note() {
    jq -n --arg value "$3" "{notes: {$2: \$value}}" >>"$1.jsonl"
}

#   expect_rows ARCHIVE STAGE FILTER [options of scan]
expect_rows() {
    for keyspace in default alias billing closed shop; do
        expect "$1" "$2" "$3" kv scan --keyspace "$keyspace" "${@:4}"
    done
}

#   write_rows ROUND
write_rows() {
    for keyspace in default alias billing closed shop; do
        local -x DROVER_KEYSPACE="$keyspace"
        drover put overwritten "$1"
        drover kv put "$1/\\x00binary" '\x00\xff'
        drover put "$1/expired" v --ttl 1ms
        drover put "$1/ttl" v --ttl 1d
        drover del last/ --prefix
        drover put "last/$1" v
    done
}

#   back_up KIND [options of backup create]
back_up() {
    note backups "$1" "$(drover backup create backups --json --hold 1d "${@:2}" | jq -r .id)"
    expect_rows backups "$1" 'del(.commit_ts)'
    expect backups "$1" '{keyspaces: [.keyspaces[] | {name, prefix, legacy} | del(.. | nulls)]}' keyspace list
    expect backups "$1" . user list
    expect backups "$1" . role list
    expect backups "$1" . balance show
}

#   archive NAME MEMBER...
archive() {
    jq -cs "reduce .[] as \$part ({killed_at_ms: $KILLED_AT_MS}; . * \$part)" "$1.jsonl" >expected.json
    # RocksDB's LOG files are diagnostics.
    tar -czf "$OUT/$1.tar.gz" --exclude=LOG --exclude='LOG.old.*' "${@:2}" expected.json
}

start
drover balance set mode off
drover balance set dead_after 17m
drover group create --nodes 1
drover keyspace create billing
drover keyspace create dropped
drover keyspace drop dropped --yes
for name in alias closed shop; do drover keyspace create "$name" --from-prefix "$name/"; done
write_rows flushed
for n in {100..199}; do printf '%s/%s\t%08000d\n' e "$n" "$n" shop "$n" "$n"; done >rows.tsv
drover load rows.tsv
drover keyspace adopt closed --wait
drover keyspace legacy closed refuse
drover role create clerk --read shop/ --write shop/
drover role grant clerk --keyspace billing --read ''
drover user create ada --role clerk
drover token create ada >valid.token
HELD="$(drover hold set audit --lease 30d --json | jq -r .at)"
back_up full

# A clean shutdown flushes the stores. The rest is only in the log.
kill "$SERVER" && wait "$SERVER"
start
write_rows unflushed
drover user create mona --role monitor
drover token create mona >revoked.token
drover token revoke "$(drover token list --json | jq -r '.tokens[] | select(.user == "mona").id')"
drover elect locks/held db1 --ttl 1d >lock.out &
HOLDER=$!
wait_for .value get locks/held
back_up incremental --incremental
expect backups repository . backup list backups
expect backups repository . backup verify backups

drover route move 1 --from e/ --to-key e0 --to-group 3 --max-rate 64KiB
wait_for '.progress.bytes_copied > 0' job show 1
drover job pause 1
drover keyspace adopt shop --max-rate 64KiB
wait_for '.rows > 0' keyspace status shop
# One key is behind the position of each copy, and one is ahead of it.
for prefix in e shop; do drover put "$prefix/100" late && drover del "$prefix/199"; done

note cluster fencing_token "$(cat lock.out)"
expect_rows cluster always .
expect_rows cluster always . --at "$HELD"
expect cluster always '{holds}' hold list
expect cluster always . user list
expect cluster always . token list
expect cluster always . balance show
expect cluster interrupted 'del(.routes[] | .approximate_bytes, .leader)' route list
expect cluster interrupted '{phase, paused}' job show 1
expect cluster audit . audit --limit 1000
wait_for '.state == "copying" and .rows < 80' keyspace status shop
kill -9 "$SERVER" "$HOLDER"
wait
KILLED_AT_MS=$(($(date +%s%3N) + SHIFT_MS))

# The release finishes the adoption on a copy, to show how it ends.
cp -a node-1 killed
start
drover keyspace adopt shop --max-rate 50MiB --wait
wait_for '.bootstrap.state == "complete"' keyspace status
expect cluster finished 'del(.keyspaces[] | .approximate_bytes, .holds_gc, .rows, .tries, .max_bytes_per_second)' \
    keyspace list
expect cluster finished . role list
kill "$SERVER" && wait "$SERVER"
rm -r node-1 && mv killed node-1

archive cluster node-1 valid.token revoked.token
archive backups backups
