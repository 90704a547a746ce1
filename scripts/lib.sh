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
export PATH="$PATH:$CACHE/tools/bin"
# The exceptions of the S3 port's differential test fit this release.
MINIO_RELEASE=2025.01.20.14.49.07
export PATH="$CACHE/minio-$MINIO_RELEASE/bin:$PATH"
NODE_RELEASE=26
export NODE_PATH="$CACHE/console/node_modules"
export PATH="$CACHE/nodejs-$NODE_RELEASE/bin:$NODE_PATH/.bin:$CACHE/schemathesis/tool:$PATH"
ETCD_RELEASE=3.5.16
KUBERNETES_RELEASE=1.34.3
export PATH="$CACHE/etcd-$ETCD_RELEASE:$CACHE/kubernetes-$KUBERNETES_RELEASE:$PATH"
export ETCD_CLIENTS="$CACHE/etcd-clients"
REDIS_RELEASE=7.0.15
VALKEY_RELEASE=9.1.0
export PATH="$CACHE/redis-$REDIS_RELEASE/bin:$CACHE/valkey-$VALKEY_RELEASE/bin:$PATH"
export REDIS_CLIENTS="$CACHE/redis-clients"
export AWS_CLIENTS="$CACHE/aws-clients"
HELM_RELEASE=4.2.0
HAPROXY_RELEASE=2.6.12
export PATH="$CACHE/helm-$HELM_RELEASE/bin:$CACHE/haproxy-$HAPROXY_RELEASE/bin:$PATH"
MDBOOK_RELEASE=0.5.2
export PATH="$CACHE/mdbook-$MDBOOK_RELEASE/bin:$PATH"
OPENTOFU_RELEASE=1.11.5
AWS_PROVIDER_RELEASE=6.46.0
export OPENTOFU="$CACHE/opentofu-$OPENTOFU_RELEASE-aws-$AWS_PROVIDER_RELEASE"

# Installs missing dependencies and exports the build environment.
#   set_up [options of scripts/setup]
# shellcheck disable=SC2120  # The options are optional.
set_up() {
    step "setup" scripts/setup "$@"
    choose_rocksdb
    export RUSTC_WORKSPACE_WRAPPER="$ROOT/scripts/rustc-wrapper"
}

# Unpacks a Debian package into a directory, which starts no service and needs no root. If the system's package lists are
# missing or stale, downloads private ones.
unpack_package() {
    local package="$1" directory="$2" apt=(apt-get -qq -o "Dir::State::Lists=$CACHE/apt" -o "Dir::Cache=$CACHE/apt")
    mkdir -p "$directory" "$CACHE/apt/partial"
    (
        cd "$directory"
        apt-get download -qq "$package" || { "${apt[@]}" update && "${apt[@]}" download "$package"; }
        dpkg-deb -x "$package"_*.deb . && rm -f "$package"_*.deb
    ) >&2
}

# Installs conda-forge packages into their own prefix, once. Fails if there is no conda client or no such package.
#   conda_install PREFIX PACKAGE...
conda_install() {
    local prefix="$1" packages=("${@:2}") client
    # The marker is written last, so an interrupted installation is repeated.
    [[ ! -e "$prefix/.complete" ]] || return 0
    client="$(type -P micromamba || type -P mamba || type -P conda)" || return 1
    say "installing ${packages[*]} from conda-forge into $prefix"
    rm -rf "$prefix"
    "$client" create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge "${packages[@]}" >&2 &&
        touch "$prefix/.complete"
}

# Runs `cargo build` with the `quick` profile, but keeps the intermediate files with those of the tests, so that both
# use one build of the dependencies. Cargo chooses that directory by the profile's name, hence the name `test`. The
# programs go to DIRECTORY/debug, apart from those of the tests.
#   cargo_quick DIRECTORY [options of cargo build]
cargo_quick() {
    # rustc allocates with jemalloc, and takes about 5% less CPU time on huge pages.
    MALLOC_CONF="${MALLOC_CONF-thp:always,metadata_thp:always}" CARGO_BUILD_BUILD_DIR="$(target_dir)" \
        cargo build --locked --profile test --config 'profile.test.inherits="quick"' --target-dir "$@"
}

# Builds programs without fault injection, and sets BIN to their directory. Every call selects the same packages, so that
# cargo resolves the same features.
#   build_programs quick|dist PROGRAM...
build_programs() {
    local profile="$1" target program options=(--package drover --package drover-testkit)
    shift
    target="$(target_dir)"
    BIN="$target/$profile"
    options+=("${@/#/--bin=}")
    [[ ! "$*" =~ (aws|etcd|resp|s3)-bench ]] || options+=(--package drover-port-bench)
    if [[ "$profile" == dist ]]; then
        step "build" cargo build --locked --profile dist "${options[@]}"
        return
    fi
    step "build" cargo_quick "$target/quick" "${options[@]}"
    mkdir -p "$BIN"
    for program; do
        ln -f "$target/quick/debug/$program" "$BIN"
    done
}
