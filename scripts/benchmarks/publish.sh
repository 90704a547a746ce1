# Retakes the published figures, and writes each table into the manual as soon as its benchmark has passed. A benchmark
# that fails changes no page, and the others still run. Use an idle machine with 8 GB of free disk, as root, because
# `growth` creates cgroups.
#
#   scripts/bench publish [--trial] [NAME...]
#
#   NAME...     run only these; the default is all that have a table, except `volume`
#   --trial     use little data and one short round, and write to a copy of the pages in target/bench/trial
#   BUILD=...   with --binary, what to call it in the pages, such as "the `dist` build of commit 1a2b3c4d"
#
# target/bench keeps each benchmark's tables and log. The benchmarks run with their defaults, whatever the environment sets.

# shellcheck shell=bash

BY_DEFAULT="peers clients redis etcd growth steady data s3 aws move failover"
declare -A TRIAL_SETTINGS=(
    [peers]="KEYS=2000"
    [clients]="KEYS=2000"
    [redis]="KEYS=2000"
    [etcd]="KEYS=2000"
    [growth]="SIZES=3 4;AGED=false;KEYS=2000;ACCOUNTS=500;CLIENTS_PER_NODE=16;REST_SECONDS=3;SETTLE_SECONDS=6"
    [steady]="KEYS=2000;STEADY_SECONDS=3"
    [data]="MEGABYTES=20;DATA_GROUPS=10;IDLE_SECONDS=1"
    [s3]="KEYS=600;LARGE_MIB=4"
    [aws]="KEYS=2000"
    [move]="MEGABYTES=5;MOVES=2;SECONDS_BEFORE=1"
    [failover]="SECONDS_EACH=6"
    [volume]="MEGABYTES=200;POLICY=group_bytes=130MB dead_after=10s"
)
# The load generators besides `drover bench`. Each takes minutes to build, so only those of the named benchmarks are built.
declare -A GENERATORS=([peers]=etcd [etcd]=etcd [redis]=resp [steady]=resp [aws]=aws [s3]=s3)
PAGES=(README.md docs/reference/benchmarks.md)
END_OF_TABLE='<!-- /bench -->'

# Prints the page that has this opening comment. Fails unless there is exactly one, and its table is closed.
page_of() {
    local found
    found="$(grep -HxF -- "$1" "${PAGES[@]}" | cut -d : -f 1)"
    [[ -f "$found" ]] || die "exactly one line of ${PAGES[*]} must be $1"
    [[ "$(grep '^<!--' "$found" | grep -xF -A 1 -- "$1" | tail -n 1)" == "$END_OF_TABLE" ]] || die "$found lacks $END_OF_TABLE after $1"
    echo "$found"
}

# Replaces the pages' tables with those in a benchmark's output.
write_tables() {
    local comment page
    while read -r comment; do
        page="$(page_of "$comment")" || return
        awk -v first="$comment" -v last="$END_OF_TABLE" '
            $0 == first { inside = 1 }
            NR == FNR && inside { table = table $0 "\n" }
            NR != FNR && $0 == first { printf "%s", table }
            NR != FNR && !inside { print }
            $0 == last { inside = 0 }' "$1" "$page" >"$page.new" && mv "$page.new" "$page" || return
    done < <(grep '^<!-- bench: ' "$1")
}

# Whether a benchmark's output has tables, and each of their cells a value.
is_whole() {
    grep -qxF "$END_OF_TABLE" "$1" && ! grep -E '^\|.*\| *\|' "$1" >&2
}

# Runs a benchmark in a process of its own, so that its failure or its time limit ends nothing else.
take() {
    local settings=() inherited=() variable output="$OUTPUT/$1.partial"
    ! "$TRIAL" || IFS=';' read -ra settings <<<"ROUNDS=1;SECONDS_EACH=1;${TRIAL_SETTINGS[$1]}"
    for variable in PATH HOME TMPDIR XDG_CACHE_HOME BENCH_DIR CGROUP_PARENT; do
        [[ ! -v "$variable" ]] || inherited+=("$variable=${!variable}")
    done
    env -i "${inherited[@]}" BUILD="$BUILD" "${settings[@]}" scripts/bench --binary "$DROVER" "$1" >"$output" 2>"$OUTPUT/$1.log" &&
        is_whole "$output" && mv "$output" "$OUTPUT/$1.md" && write_tables "$OUTPUT/$1.md"
}

TRIAL=false OUTPUT=target/bench
if [[ "${1:-}" == --trial ]]; then
    TRIAL=true OUTPUT=target/bench/trial
    shift
fi
NAMES="${*:-$BY_DEFAULT}"
"$TRIAL" || [[ "$BUILD" != "$UNKNOWN_BUILD" ]] || die "set BUILD to say what --binary is; see scripts/bench publish --help"

# Everything that can be checked or installed comes first, while somebody may still be watching.
PROGRAMS=()
for name in $NAMES; do
    [[ -v "TRIAL_SETTINGS[$name]" ]] || die "'$name' has no published table; choose among: $BY_DEFAULT volume"
    page_of "<!-- bench: $name -->" >/dev/null
    [[ ! "$name" =~ ^(peers|growth)$ ]] || page_of "<!-- bench: $name headline -->" >/dev/null
    [[ ! -v "GENERATORS[$name]" ]] || PROGRAMS+=("drover-${GENERATORS[$name]}-bench")
done
have jq || die "jq is missing; install it with: apt-get install jq"
"$TRIAL" || require_space "$([[ "$NAMES" == *volume* ]] && echo 15000 || echo 8000)"
((${#PROGRAMS[@]} == 0)) || require_programs "${PROGRAMS[@]}"
for tools in etcd redis python typescript; do scripts/setup "--$tools"; done
mkdir -p "$OUTPUT"
if "$TRIAL"; then
    cp --parents "${PAGES[@]}" "$OUTPUT"
    PAGES=("${PAGES[@]/#/$OUTPUT/}")
fi

FAILED=()
for name in $NAMES; do
    say "$name, logging to $OUTPUT/$name.log"
    began="$SECONDS"
    if take "$name"; then
        grep '^warning' "$OUTPUT/$name.log" >&2 || true
        say "$name took $((SECONDS - began)) s"
    else
        tail -n 15 "$OUTPUT/$name.log" >&2
        FAILED+=("$name")
    fi
done
((${#FAILED[@]} == 0)) || die "these benchmarks failed, and their tables are unchanged: ${FAILED[*]}. Name them after 'publish' to retake only them"
say "the tables are in ${PAGES[*]}"
