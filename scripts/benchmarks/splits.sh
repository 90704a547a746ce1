# Splits routes 10,000 times while clients read and write, and compares their latency with a baseline. Prints a table
# for the manual. Exits with 1 if a request failed. Arguments are passed to `drover-change-bench splits`
# (--splits, --clients, --before).

# shellcheck shell=bash

require_programs drover-change-bench
start_dev "${BASE_PORT:-12600}"
say "measuring"
"$BIN/drover-change-bench" splits "$@"
