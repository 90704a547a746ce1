#!/usr/bin/env bash
# Writes fork.tar.gz and held-log.tar.xz into the current directory. Needs curl, jq and redis-cli, and in DROVER the absolute path of
# the release.
set -euo pipefail
# The clients need this name, but these nodes have no certificates.
DROVER_CERTS_DIR=
# shellcheck source=tests/e2e/release-0.8/clients.sh
source "$(dirname "${BASH_SOURCE[0]}")/clients.sh"

OUT="$PWD" WORK="$(mktemp -d)"
cd "$WORK"
trap 'jobs -p | xargs -r kill -9; rm -rf "$WORK"' EXIT
export DROVER_ENDPOINTS=127.0.0.1:11972 DROVER_ACTOR=operator
# Five years back, so that a test that depends on today's date fails from the first day.
SHIFT_MS=-157680000000
# More than the default retention of 50,000.
HELD_ENTRIES=52000
REDIS_PORT=11979
PIDS=()

# The layout that the tests give one data group.
#   configuration NODE
configuration() {
    cat <<END
node = {id = $1, data_dir = "node-$1", grpc_listen = "127.0.0.1:1197$1", admin_listen = "127.0.0.1:1198$1"}
cluster = {id = "08080808080808080808080808080808"}
[bootstrap]
nodes = [$(for id in 1 2 3; do echo "{id = $id, grpc = '127.0.0.1:1197$id', admin = '127.0.0.1:1198$id'},"; done)]
groups = [{id = 1, replicas = [1, 2, 3]}, {id = 2, replicas = [1, 2, 3]}]
routes = [{start = "", group = 2}]
END
}

#   start NODE [options of the server]
start() {
    # A node that restarts itself reads the file again.
    configuration "$1" >"node-$1.toml"
    "$DROVER" server --config "node-$1.toml" --shift-clock-ms="$SHIFT_MS" "${@:2}" 2>>"node-$1.log" &
    PIDS[$1]=$!
}

crash() {
    local id
    for id; do kill -9 "${PIDS[id]}"; done
    for id; do wait "${PIDS[id]}" || true; done
}

#   found [options of the servers]
found() {
    for id in 1 2 3; do start $id --found "$@"; done
    eventually prints '^cluster version: 0\.8' drover compat show
    eventually drover put first v
}

#   write PREFIX
write() {
    for number in {1..20}; do eventually drover put "$1$number" v; done
}

# Prints a metric of a node's replica of group 2.
#   metric NODE NAME
metric() {
    curl -fsS --noproxy '*' "http://127.0.0.1:1198$1/metrics" | sed -n "s/^drover_replica_$2{group=\"2\"} //p"
}

#   exceeds NODE METRIC VALUE
exceeds() {
    (($(metric "$1" "$2") > $3))
}

#   archive FILE
archive() {
    jq -n --argjson killed_at_ms $(($(date +%s%3N) + SHIFT_MS)) --rawfile rows rows.txt '{$killed_at_ms, $rows}' >expected.json
    # RocksDB's LOG files are diagnostics. With its largest dictionary, xz stores the logs of two nodes in the space of one.
    XZ_OPT=-9 tar -caf "$OUT/$1" --exclude=LOG --exclude='LOG.old.*' node-{1,2,3} expected.json
    rm -r node-*
}

# Node 2 boots from an image that lacks the writes `lost*`, and serves with node 3. Node 1 has them, and returns.
found
crash 3 2
cp -a node-2 image
start 2
write lost
# Node 1 saves its commit index, and gets a stamp that the image has never sent.
sleep 5
crash 1 2
rm -r node-2 && mv image node-2
start 2 && start 3
write kept
start 1
for problem in 'node 1 keeps a replica of group 1' 'node 1 keeps a replica of group 2' node_outdated; do
    eventually prints "$problem" drover --json health
done
drover scan >rows.txt
crash 1 2 3
ls node-2/OUTDATED
archive fork.tar.gz

# Nodes 1 and 2 keep their logs for node 3. A `SET` has no request id, so its entry compresses well.
found --storage-flush-interval-ms 10s
# The log is kept only for a node that does not count as dead.
drover balance set dead_after 1d
crash 2
start 2 --storage-flush-interval-ms 10s --redis-listen 127.0.0.1:$REDIS_PORT
eventually prints OK redis-cli -p $REDIS_PORT SET held v
HAD="$(metric 3 applied_index)"
crash 3
eventually prints OK redis-cli -p $REDIS_PORT SET held v
redis-cli -p $REDIS_PORT -r $HELD_ENTRIES SET held v | uniq -c
drover put last v
for id in 1 2; do
    eventually exceeds $id flushed_index $HELD_ENTRIES
    exceeds $id purged_index "$HAD" && exit 1
done
drover scan >rows.txt
crash 1 2
archive held-log.tar.xz
