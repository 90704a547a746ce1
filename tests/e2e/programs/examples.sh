#!/usr/bin/env bash
# Runs the Go and TypeScript examples through conflicts and kills of their node. It works in the current directory, and
# needs a binary with crash points.
#
#   examples.sh DROVER
set -Eeuo pipefail
HERE="$(realpath "$(dirname "$0")")"

# Also checks that all protos generate Java, and Go that compiles.
build() (
    directory="$PWD"
    # shellcheck source=scripts/lib.sh
    source "$HERE/../../../scripts/lib.sh"
    source "$ROOT/scripts/examples.sh"
    source "$ROOT/scripts/typescript.sh"
    stage_go "$directory"
    stage_typescript "$directory"
    cd "$directory"
    mkdir java
    find proto/drover -name '*.proto' -exec protoc -I proto --{go,go-grpc}_out=src --java_out=java {} +
    go build -o go/ drover/...
    ln -s "$(type -P node)" node
)

# The build needs Go's cache, which is read-only under confine.sh.
if [[ ! /etc -ef etc ]]; then
    build
    exec "$HERE/confine.sh" "$HERE/examples.sh" "$@"
fi

# shellcheck source=tests/e2e/programs/manual.sh
source "$HERE/manual.sh"
NODES=(127.0.0.1:7400 127.0.0.1:7402 127.0.0.1:7404)
export DROVER_ENDPOINTS="${NODES[0]},${NODES[1]},${NODES[2]}"
LANGUAGES=(go typescript)
BANK=accounts/bank
# The accounts of the transfers that reported success, in order. Each transfer pays an account of its own.
PAID=()

# Replaces the shell with an example.
#   example LANGUAGE PROGRAM ARGUMENT...
example() {
    [[ "$1" == go ]] || NODE_DEBUG=drover exec ./node "clients/typescript/examples/$2.ts" "${@:3}"
    exec "go/$2" "${@:3}"
}

consume() {
    example "$1" feed "$1" accounts/ "${NODES[@]}" >>"$1.events"
}

start_node() {
    CRASH_FILE="$PWD/points$1" start "node$1" "$DROVER" server --data "data$1" --listen "${NODES[$1]}" --join "$DROVER_ENDPOINTS"
}

can_lose_any_node() {
    drover node can-stop 1 && drover node can-stop 2 && drover node can-stop 3
}

# Puts the bank and the other accounts into two groups, so that only the transfers commit in two phases.
start_cluster() {
    local node group route
    for node in 0 1 2; do
        start_node "$node"
    done
    eventually drover init
    eventually drover balance set mode full
    eventually can_lose_any_node
    drover balance set mode off
    group="$(drover --json group create | jq -er .group)"
    route="$(drover --json route show "$BANK" | jq -er .route.route)"
    eventually drover route split "$route" accounts/c --to-group "$group" --max-pause 10s --wait
    eventually can_lose_any_node
    drover put "$BANK" 1000
}

start_consumers() {
    local language
    for language in "${LANGUAGES[@]}"; do
        start "$language-feed" consume "$language"
        eventually test -s "$language.events"
    done
}

# Starts a transfer, and returns once its first node has paused at a crash point.
#   pause_transfer LANGUAGE ACCOUNT POINT NODE...
pause_transfer() {
    local node addresses=()
    for node in "${@:4}"; do
        addresses+=("${NODES[node]}")
    done
    : >"node$4.log"
    echo "hold $3" >"points$4"
    start transfer example "$1" transfer "$BANK" "accounts/$2" "${addresses[@]}"
    eventually grep -q "paused at $3" "node$4.log"
    PAUSED="accounts/$2"
}

transfer_succeeds() {
    wait "${PIDS[transfer]}"
    unset 'PIDS[transfer]'
    PAID+=("$PAUSED")
}

#   pay LANGUAGE ACCOUNT ADDRESS...
pay() {
    (example "$1" transfer "$BANK" "accounts/$2" "${@:3}")
    PAID+=("accounts/$2")
}

# The paused transfer knows one node, so it succeeds only by running again on its stream. It is Go's, because the
# TypeScript client would leave the paused node.
conflicts() {
    pause_transfer go loser txn.prepare_primary.unsent 0
    pay typescript winner "${NODES[1]}"
    rm points0
    transfer_succeeds
}

# Kills the node just before and just after the commit point. The consumers move to the next node, which is the next victim.
kills() {
    local language point node=0
    for language in "${LANGUAGES[@]}"; do
        for point in txn.decide.unsent txn.decide.answered; do
            pause_transfer "$language" "$language-$point" "$point" "$node" $(((node + 1) % 3)) $(((node + 2) % 3))
            stop "node$node"
            transfer_succeeds
            eventually consumers_are_current
            rm "points$node"
            start_node "$node"
            eventually can_lose_any_node
            node=$(((node + 1) % 3))
        done
    done
    for language in "${LANGUAGES[@]}"; do
        grep -q "${NODES[0]}" "$language-feed.log" || fail "the $language consumer never lost its node"
    done
}

consumers_are_current() {
    grep -q "${PAID[-1]}" go.events && grep -q "${PAID[-1]}" typescript.events
}

# The store and both consumers must show each reported transfer once, in order, and at one timestamp.
audit() {
    local account balance=1000
    echo "\"$BANK\" \"$balance\"" >expected
    for account in "${PAID[@]}"; do
        printf '"%s" "%s"\n' "$BANK" $((balance -= 10)) "$account" 10 >>expected
    done
    diff <(drover scan --prefix accounts/) <(printf '%s\t10\n' "${PAID[@]}" | sort | sed "1i $BANK\t$balance")
    diff go.events typescript.events
    cut -d' ' -f2- go.events | diff expected -
    cut -d' ' -f1 go.events | sort --check --numeric-sort
    (($(cut -d' ' -f1 go.events | uniq | wc -l) == ${#PAID[@]} + 1))
}

# A new consumer continues after the last acknowledgement, so it may repeat only the last transfer.
restarts() {
    local language
    for language in "${LANGUAGES[@]}"; do
        stop "$language-feed"
        rm "$language.events"
    done
    pay go unwatched "${NODES[@]}"
    start_consumers
    eventually consumers_are_current
    (($(wc -l <go.events) <= 4 && $(wc -l <typescript.events) <= 4))
}

steps start_cluster start_consumers conflicts kills audit restarts
