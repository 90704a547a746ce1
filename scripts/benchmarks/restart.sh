# Writes 1 GiB to a cluster, kills one node with SIGKILL, and measures the time until it is ready again.
# Arguments are passed to `drover-change-bench restart` (--bytes, --node).

# shellcheck shell=bash

require_programs drover-change-bench
start_dev "${BASE_PORT:-12800}" --restart
say "loading and measuring"
"$BIN/drover-change-bench" restart --cluster "$NODES/cluster/cluster.json" "$@"
