# A cluster that starts as a user's does, with one data group, and that only the planner arranges.
# shellcheck shell=bash

have jq || die "jq is missing; install it with: apt-get install jq"

# Starts the next node and waits until it has joined, so that node N has the id N and the process PIDS[N - 1].
# SERVE=etcd adds that port, at 12470 + N.
add_node() {
    local n=$((${#PIDS[@]} + 1)) options=()
    local port=$((12600 + 2 * n))
    require_free_ports "$port" $((port + 1))
    ((n == 1)) || options=(--join "$DROVER_ENDPOINTS")
    if [[ -n "${SERVE:-}" ]]; then
        require_free_ports $((12470 + n))
        options+=("--$SERVE-listen" "127.0.0.1:$((12470 + n))")
    fi
    exec_node "$n" "$DROVER" server --data "$NODES/node-$n" --listen "127.0.0.1:$port" "${options[@]}" &>"$NODES/node-$n.log" &
    PIDS+=("$!")
    DROVER_ENDPOINTS="$(seq -s , -f '127.0.0.1:%.0f' 12602 2 "$port")"
    eventually "$DROVER" --endpoints "127.0.0.1:$port" --timeout 5s node list
}

# Founds a cluster of three nodes with $POLICY, a list of NAME=VALUE.
found_cluster() {
    local setting
    add_node
    for setting in $POLICY; do
        eventually drover balance set "${setting%%=*}" "${setting#*=}"
    done
    add_node
    add_node
    eventually is_replicated
}

# Applies a jq filter to the output of a command. Fails if the result is false or null.
#   query FILTER COMMAND...
query() {
    drover --json "${@:2}" | jq -er "$1"
}

# Whether every group has exactly three voters.
is_replicated() {
    query 'all(.groups[]; [.replicas[].state] == ["active", "active", "active"])' group list >/dev/null
}

# Whether no replica or range is on its way.
is_at_rest() {
    is_replicated && query 'all(.jobs[]; .phase | test("done|abandoned"; "i"))' job list >/dev/null
}

data_groups() {
    query '[.routes[].group] | unique | length' route list
}

leader_of() {
    query ".groups[] | select(.group == $1).leader" group list
}

# Prints a row of the table of targets. CONDITION is an awk expression of the figure x.
#   print_mark LABEL FIGURE CONDITION
print_mark() {
    awk -v label="$1" -v x="$2" -v mark="${3#x }" "BEGIN { met = x == x + 0 && $3 }"'
        BEGIN { printf "| %s | %s | %s | %s |\n", label, x ~ /\./ ? sprintf("%.2f", x) : x, mark, met ? "met" : "missed" }'
}

print_marks_header() {
    printf '\n| Figure | Measured | Target | |\n|---|---:|---:|---|\n'
}
