# Adds a 2 GiB replica to a group while clients read and write, and compares their latency with a baseline. Prints a
# table for the manual. Exits with 1 if a request failed. Arguments are passed to `drover-change-bench replica`
# (--bytes, --clients, --before).

# shellcheck shell=bash

PORT="${BASE_PORT:-12700}"
require_programs drover-change-bench
start_dev "$PORT"
"$DROVER" node join --data-dir "$WORK/node-4" --config "$WORK/node-4.toml" \
    --grpc-listen "127.0.0.1:$((PORT + 6))" --admin-listen "127.0.0.1:$((PORT + 7))"
"$DROVER" server --config "$WORK/node-4.toml" >"$WORK/node-4.log" 2>&1 &
PIDS+=($!)
say "loading and measuring"
"$BIN/drover-change-bench" replica --node 4 "$@"
