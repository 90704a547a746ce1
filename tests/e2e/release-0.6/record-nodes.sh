#!/usr/bin/env bash
# Writes nodes.tar.gz into the current directory. Needs curl and jq, and in DROVER the absolute path of the release, with fault injection.
set -euo pipefail
# The clients need this name, but these nodes have no certificates.
DROVER_CERTS_DIR=
# shellcheck source=tests/e2e/release-0.6/clients.sh
source "$(dirname "${BASH_SOURCE[0]}")/clients.sh"

OUT="$PWD" WORK="$(mktemp -d)"
cd "$WORK"
trap 'jobs -p | xargs -r kill -9; rm -rf "$WORK"' EXIT
export DROVER_ENDPOINTS=127.0.0.1:11931 DROVER_ACTOR=operator
# Five years back, so that a test that depends on today's date fails from the first day.
SHIFT_MS=-157680000000
PIDS=()

# The layout that the tests give two data groups.
#   configuration NODE
configuration() {
    cat <<END
node = {id = $1, data_dir = "node-$1", grpc_listen = "127.0.0.1:1193$1", admin_listen = "127.0.0.1:1194$1"}
cluster = {id = "06060606060606060606060606060606"}
txn = {lock_ttl_ms = "1m"}
[bootstrap]
nodes = [$(for id in 1 2 3; do echo "{id = $id, grpc = '127.0.0.1:1193$id', admin = '127.0.0.1:1194$id'},"; done)]
groups = [$(for id in 1 2 3; do echo "{id = $id, replicas = [1, 2, 3]},"; done)]
routes = [{start = "", end = "n", group = 2}, {start = "n", group = 3}]
END
}

#   start NODE [options of the server]
start() {
    CRASH_FILE=points "$DROVER" server --config <(configuration "$1") --shift-clock-ms="$SHIFT_MS" "${@:2}" 2>>"node-$1.log" &
    PIDS[$1]=$!
}

#   stop SIGNAL NODE...
stop() {
    local id
    for id in "${@:2}"; do kill "-$1" "${PIDS[id]}"; done
    for id in "${@:2}"; do wait "${PIDS[id]}" || true; done
}

#   holds CONDITION COMMAND...
holds() {
    { drover --json "${@:2}" || true; } | jq -se "$1"
}

# Prints when node 1 verified its replica of each group, and when that group compared its replicas.
checked() {
    curl -fsS --noproxy '*' http://127.0.0.1:11941/metrics | jq -Rn '
        [inputs | capture("^drover_replica_(?<kind>verified|compared)_timestamp_seconds.group=.(?<group>[0-9]+).. (?<at>[0-9]+)")]
        | group_by(.group) | map({(.[0].group): (sort_by(.kind) | reverse | map(.at | tonumber))}) | add'
}

is_checked() {
    checked | jq -e 'length == 3 and all(.[][]; . > 0)'
}

# Stalls the coordinator of a transaction over both groups at a crash point, and resolves the transaction for it.
#   resolve NAME POINT STATE LOCKS
resolve() {
    echo "hold $2" >points
    printf 'put a/%s 1\nput z/%s 1\n' "$1" "$1" | "$DROVER" txn run --timeout 1m &
    eventually holds "any(.status.state == \"$3\" and (.keys | length) == $4)" txn list
    drover --json txn list | jq -r .id >"$1.id"
    drover txn resolve "$(cat "$1.id")" --force
    kill -9 $!
    stop KILL 1 2 3
    : >points
    for id in 1 2 3; do start $id; done
    eventually holds 'length == 0' txn list
}

for id in 1 2 3; do start $id --found --storage-scrub-interval-ms 1s; done
eventually drover put a/first 1
drover put z/first 1
eventually is_checked
stop TERM 1 2 3

# Node 2 loses the end of its log. It gets new replicas of two groups, so the mark of the third still applies.
for id in 1 3; do start $id; done
truncate -s 100 node-2/raftlog/*.raftlog
start 2
eventually grep -q 'gave up its replicas' node-2.log
for group in 1 2; do
    drover group remove-replica $group 2
    drover group add-replica $group 2
done
resolve aborted txn.prepared prepared 2
resolve committed txn.decide.answered committed 1

# The peers get stamps from node 3 that its image has never sent.
stop KILL 3
cp -a node-3 node-3.image
start 3
eventually holds '.[0].healing.down_nodes == []' health
drover put a/last 1 && drover put z/last 1
sleep 5
# Each transaction's second key has a marker that names the first.
for name in aborted committed; do
    drover --json txn status "$(cat $name.id)" z/$name | jq "{$name: [.id, .status]}"
done | jq -s add >transactions.json
drover scan >rows.txt
CHECKED="$(checked)"
stop KILL 1 2 3
jq --argjson killed_at_ms $(($(date +%s%3N) + SHIFT_MS)) --argjson checked "$CHECKED" --rawfile rows rows.txt \
    --arg evidence "$(cat node-2/groups/untrusted/3-*.log-lost)" '{$killed_at_ms, $rows, transactions: ., $evidence, $checked}' \
    transactions.json >expected.json

ls node-{1,2,3}/raftlog/{STAMPS,DURABLE} node-2/raftlog/untrusted
# RocksDB's LOG files are diagnostics.
tar -czf "$OUT/nodes.tar.gz" --exclude=LOG --exclude='LOG.old.*' node-{1,2,3,3.image} expected.json
