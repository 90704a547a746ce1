# Runs checks so that a failure hides no other result. Sourced by scripts/test and scripts/lint.
# shellcheck shell=bash

WORK="$(mktemp -d)"
trap 'rm -rf "$WORK"' EXIT

#   record RESULT SECONDS NAME
record() {
    printf '%-7s %5ds  %s\n' "$@" >>"$WORK/results"
}

# Runs a command and records its result. Never call it in a condition, where bash ignores `set -e`.
#   check NAME COMMAND...
check() {
    local began=$SECONDS status result=passed
    say "$1"
    set +e
    (
        set -e
        "${@:2}"
    )
    status=$?
    set -e
    ((status == 0)) || result=FAILED
    record "$result" $((SECONDS - began)) "$1"
}

passed() {
    grep -q "^passed .*s  $1\$" "$WORK/results"
}

# Runs a check only if an earlier one passed, so that stale binaries are never tested.
#   check_after EARLIER NAME COMMAND...
check_after() {
    if passed "$1"; then check "${@:2}"; else record "not run" 0 "$2"; fi
}

# Runs a function beside a command, and prints the function's output once both have ended. Unlike background jobs, both
# halves of a pipeline stop on Ctrl-C.
#   beside FUNCTION COMMAND...
beside() {
    { "$1" &>"$WORK/$1.log"; } | "${@:2}"
    cat "$WORK/$1.log" >&2
}

# Prints all results, and fails unless every check passed.
report_checks() {
    say "results after $SECONDS s"
    cat "$WORK/results" >&2
    ! grep -qv '^passed' "$WORK/results"
}
