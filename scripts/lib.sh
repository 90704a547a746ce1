# Helpers that all scripts source. They share one build environment, because a different compiler or flags would
# recompile RocksDB, which takes minutes.
# shellcheck shell=bash

set -euo pipefail

ROOT="$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)"
cd "$ROOT"
CACHE="${XDG_CACHE_HOME:-$HOME/.cache}/drover"

source "$ROOT/scripts/rocksdb.sh"

# Prints progress to standard error, leaving standard output for results.
say() {
    if [[ -t 2 ]]; then printf '\033[1m== %s\033[0m\n' "$*"; else printf '== %s\n' "$*"; fi >&2
}

die() {
    printf 'error: %s\n' "$*" >&2
    exit 1
}

# Prints the calling script's opening comment and exits.
usage() {
    sed -n '2,/^[^#]/s/^# \?//p' "$ROOT/scripts/${0##*/}"
    exit 0
}

have() {
    command -v "$1" >/dev/null 2>&1
}

# Prints cargo's target directory, respecting its environment and configuration files.
target_dir() {
    cargo metadata --no-deps --format-version 1 | grep -o '"target_directory":"[^"]*"' | cut -d'"' -f4
}

# Runs a step and records its duration.
STEP_TIMES=()
step() {
    local name="$1" began took
    shift
    say "$name"
    began=$SECONDS
    "$@"
    took=$((SECONDS - began))
    STEP_TIMES+=("$(printf '%6ds  %s' "$took" "$name")")
}

# Prints the duration of each step.
step_report() {
    say "time"
    printf '%s\n' "${STEP_TIMES[@]}" >&2
    printf '%6ds  total\n' "$SECONDS" >&2
}

if [[ -d "$HOME/.cargo/bin" && ":$PATH:" != *":$HOME/.cargo/bin:"* ]]; then
    export PATH="$HOME/.cargo/bin:$PATH"
fi

# Tools that scripts/setup installs without root.
export PATH="$PATH:$CACHE/tools/bin:$CACHE/minio/bin"
export NODE_PATH="$CACHE/console/node_modules"
export PATH="$CACHE/nodejs/bin:$NODE_PATH/.bin:$CACHE/schemathesis/tool:$PATH"

# Installs missing dependencies and exports the build environment.
#   set_up [options of scripts/setup]
# shellcheck disable=SC2120  # The options are optional.
set_up() {
    step "setup" scripts/setup "$@"
    choose_rocksdb
    export RUSTC_WORKSPACE_WRAPPER="$ROOT/scripts/rustc-wrapper"
}

# Makes a release build and starts `drover dev` for a benchmark, with its data in $WORK. On exit, stops every process in
# BENCH_PIDS and removes $WORK. Sets BIN, WORK and DROVER_ENDPOINTS.
#   bench_cluster NAME PORT [options of drover dev]
BENCH_PIDS=()
bench_cluster() {
    local name="$1" port="$2" deadline=$((SECONDS + 60))
    shift 2
    set_up
    build_for_release --bin drover-change-bench
    BIN="$(target_dir)/release"
    WORK="$(mktemp -d "${BENCH_DIR:-${TMPDIR:-/tmp}}/drover-$name-XXXXXX")"
    trap end_bench EXIT
    "$BIN/drover" dev --data "$WORK/cluster" --base-port "$port" "$@" >"$WORK/dev.log" 2>&1 &
    BENCH_PIDS+=($!)
    export DROVER_ENDPOINTS="127.0.0.1:$port,127.0.0.1:$((port + 2)),127.0.0.1:$((port + 4))"
    until [[ -e "$WORK/cluster/cluster.json" ]] && "$BIN/drover" --timeout 2s kv put ready yes >/dev/null 2>&1; do
        ((SECONDS < deadline)) || die "the cluster did not come up: $(tail -n 5 "$WORK/dev.log")"
        sleep 0.2
    done
}

end_bench() {
    local pid
    for pid in "${BENCH_PIDS[@]}"; do
        kill -INT "$pid" 2>/dev/null || true
        wait "$pid" 2>/dev/null || true
    done
    rm -rf "$WORK"
}

# Unpacks a Debian package into a directory, which starts no service and needs no root. If the download fails, tries to
# update the package lists and retries.
unpack_package() {
    local package="$1" directory="$2"
    mkdir -p "$directory"
    (
        cd "$directory"
        apt-get download -qq "$package" >&2 || { apt-get update -qq >&2 && apt-get download -qq "$package" >&2; }
        dpkg-deb -x "$package"_*.deb . && rm -f "$package"_*.deb
    )
}

# Installs a conda-forge package into its own prefix, once. Fails if there is no conda client or no such package.
#   conda_install PREFIX PACKAGE
conda_install() {
    local prefix="$1" package="$2" client
    # The marker is written last, so an interrupted installation is repeated.
    [[ ! -e "$prefix/.complete" ]] || return 0
    client="$(type -P micromamba || type -P mamba || type -P conda)" || return 1
    say "installing $package from conda-forge into $prefix"
    rm -rf "$prefix"
    "$client" create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge "$package" >&2 &&
        touch "$prefix/.complete"
}

# Builds the production binary. scripts/build and scripts/demo select the same packages, so that
# cargo resolves the same features and compiles the dependencies once.
#   build_for_release [more options of cargo build]
build_for_release() {
    step "build" cargo build --release --locked --package drover --package drover-testkit --bin drover "$@"
}
