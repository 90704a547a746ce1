# Measures how the cost of each Redis command grows with its data. One client sends the commands of
# scripts/benchmarks/sizes.txt to one node, which has a database for each size. Prints the medians and ranges of the
# node's CPU time over the rounds, and those of each round's ratio.
#
#   ROUNDS=3                measurements of each command, on the same data
#   SIZES="10000 100000"    elements of a collection, or keys of a database; a string has 20 bytes for each
#   ROWS="zrank lrem"       only the lines with these commands, instead of all but those that copy a collection

# shellcheck shell=bash

ROUNDS="${ROUNDS:-3}"
SIZES="${SIZES:-10000 100000}"
source "$ROOT/scripts/benchmarks/ports.sh"

[[ "$SIZES" =~ ^[1-9][0-9]{2,}\ [1-9][0-9]{2,}$ ]] || die "SIZES must be two whole numbers of at least 100"
require_free_ports 12471
start_dev 12491 --nodes 1 --data-groups 1 --redis 12471
eventually drover --keyspace redis kv count
print_setup "one node"
# shellcheck disable=SC2046,SC2086  # The supervisor's only child, and one word for each size and row.
python3 scripts/benchmarks/sizes.py 12471 $(cat "/proc/${PIDS[0]}"/task/*/children) "$ROUNDS" $SIZES ${ROWS:-}
