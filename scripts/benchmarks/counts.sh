# Counts what a request costs three nodes under callgrind, alone or in a batch of 64, and compares that with the budgets
# in scripts/benchmarks/counts.txt. Fails if a count exceeds its budget. The budgets are those of --quick.
#
#   ROWS="get put transfer etcd-put redis-get redis-set bullmq put-64 etcd-put-64"    a selection
#   WINDOWS=3         how many windows of 10 s each row takes; the result is their median
#   UPDATE=1          write the counts as the new budgets
#   PROFILES=DIR      keep the profiles of each row's last window there, for callgrind_annotate

# shellcheck shell=bash

scripts/setup --tests
have valgrind || die "valgrind is missing; install it with: apt-get install valgrind"
"$CACHE/python/bin/pip" install --quiet --disable-pip-version-check --root-user-action ignore --no-index --no-deps \
    --no-build-isolation --target "$WORK/site" ./clients/python
export NODE_PATH="$REDIS_CLIENTS/bullmq/node_modules"

# A node runs about fifty times slower, so its timers are slower too. The heartbeat also sets when a proof of leadership
# polls a second follower, which would add two messages to some reads. A flush or a comparison would fall into one window.
export DROVER_RAFT_HEARTBEAT_MS=1s DROVER_RAFT_ELECTION_MIN_MS=4s DROVER_RAFT_ELECTION_MAX_MS=6s DROVER_RAFT_IDLE_AFTER_MS=0
export DROVER_STORAGE_FLUSH_INTERVAL_MS=1h DROVER_STORAGE_SCRUB_INTERVAL_MS=0
# Records expire after their request's deadline. Their removal would be counted for a later row.
export DROVER_LIMITS_DEFAULT_DEADLINE_MS=15m DROVER_TXN_MAX_DEADLINE_MS=15m DROVER_TXN_MAX_AGE_MS=2h DROVER_STORAGE_GC_RETENTION_MS=3h

exec_node() {
    exec valgrind --quiet --tool=callgrind --collect-systime=yes --dump-line=no --fair-sched=yes \
        --callgrind-out-file="$NODES/profile-$1" "${@:2}" --etcd-listen "127.0.0.1:1247$(($1 + 6))"
}

require_free_ports 1247{7,8,9}
SERVE=redis start_drover "$DROVER" counts 2 2
# The clients use node 1, which has the oracle and the ports' keyspaces. Only a transfer reaches node 2's group.
for placement in "1 --to 1" "2 --to 2" "3 --to 1"; do
    # shellcheck disable=SC2086  # A group and a flag.
    eventually drover group transfer-leader $placement
done
PYTHONPATH="$WORK/site" "$CACHE/python/bin/python" scripts/benchmarks/counts.py "$NODES" "${PIDS[@]}"
