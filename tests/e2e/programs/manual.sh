# Helpers for the scripts that follow pages of the manual. They run under confine.sh, and take the path of `drover`.
# shellcheck shell=bash

[[ /etc -ef etc && ! -w /usr ]] || { echo "this writes to /etc; run it with confine.sh" >&2 && exit 2; }
DROVER="$1"
DOCS="$(dirname "$0")/../../../docs"
declare -A PIDS
mkdir bin
printf '#!/bin/bash\nexec %q --timeout 60s "$@"\n' "$DROVER" | install /dev/stdin bin/drover
export PATH="$PWD/bin:$PATH"

fail() {
    tail -n 3 ./*.log | cut -c -300
    echo "failed: $*"
    exit 1
} >&2
trap 'fail "line $LINENO: $BASH_COMMAND"' ERR

# Prints the first code block in this language after a line that starts with the text.
#   block PAGE TEXT LANGUAGE
block() {
    awk -v text="$2" -v fence="\`\`\`$3" 'index($0, text) == 1 { found = 1 }
        column && /```/ { exit }  column { print substr($0, column) }  found && !column { column = index($0, fence) }
        END { exit !column }' "$DOCS/$1"
}

# Repeats a command until it succeeds. No server may exit meanwhile.
eventually() {
    local deadline=$((SECONDS + 300)) name
    until "$@" &>out; do
        ((SECONDS < deadline)) || fail "$*: $(<out)"
        for name in "${!PIDS[@]}"; do
            kill -0 "${PIDS[$name]}" || fail "$name has exited: $(tail "$name.log")"
        done
        sleep 0.5
    done
}

#   start NAME COMMAND...
start() {
    "${@:2}" &>>"$1.log" &
    PIDS[$1]=$!
}

stop() {
    kill -KILL "${PIDS[$1]}"
    wait "${PIDS[$1]}" 2>/dev/null || true
    unset "PIDS[$1]"
}

# Runs a command that must fail with this text.
#   refused TEXT COMMAND...
refused() {
    ! "${@:2}" &>out || fail "${*:2} succeeded: $(<out)"
    grep -q -- "$1" out || fail "${*:2}: $(<out)"
}

steps() {
    local step
    for step; do
        echo "$SECONDS s: $step"
        "$step"
    done
}
