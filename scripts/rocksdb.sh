# Chooses between a prebuilt RocksDB and the copy bundled with the librocksdb-sys crate. Sourced by lib.sh.
# shellcheck shell=bash

# Prints the RocksDB version that the Rust bindings are generated for.
bundled_rocksdb_version() {
    grep -A1 '^name = "librocksdb-sys"' "$ROOT/Cargo.lock" | sed -n 's/^version = ".*+\(.*\)"/\1/p'
}

# Installs conda-forge's RocksDB unless it is already there. On failure, prints the reason.
#   install_rocksdb VERSION PREFIX
install_rocksdb() {
    local version="$1" prefix="$2" installer
    # The marker is written last, so an interrupted installation is repeated.
    [[ ! -e "$prefix/.complete" ]] || return 0
    installer="$(type -P micromamba mamba conda | head -n 1)" || true
    if [[ -z "$installer" ]]; then
        echo "micromamba, mamba and conda are all missing; any of them would install a prebuilt RocksDB in seconds"
        return 1
    fi
    say "installing RocksDB $version from conda-forge into $prefix"
    rm -rf "$prefix"
    if ! "$installer" create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge \
        "rocksdb=$version=*default" >&2 || [[ ! -e "$prefix/lib/librocksdb.so.$version" ]]; then
        echo "$installer could not install RocksDB $version"
        return 1
    fi
    touch "$prefix/.complete"
}

# Exports the variables that make cargo link the prebuilt library. ROCKSDB_COMPILE=1 selects the bundled copy, and a
# ROCKSDB_LIB_DIR set by the caller is left alone.
choose_rocksdb() {
    local version prefix reason
    version="$(bundled_rocksdb_version)"
    prefix="$CACHE/rocksdb-$version"
    if [[ "${ROCKSDB_COMPILE:-}" =~ ^(1|true)$ ]]; then
        reason="ROCKSDB_COMPILE is set"
    elif [[ -n "${ROCKSDB_LIB_DIR:-}" ]]; then
        return
    elif reason="$(install_rocksdb "$version" "$prefix")"; then
        export ROCKSDB_LIB_DIR="$prefix/lib"
        export RUSTFLAGS="${RUSTFLAGS:+$RUSTFLAGS }-Clink-arg=-Wl,-rpath,$ROCKSDB_LIB_DIR"
        export RUSTDOCFLAGS="${RUSTDOCFLAGS:+$RUSTDOCFLAGS }-Clink-arg=-Wl,-rpath,$ROCKSDB_LIB_DIR"
        return
    fi
    say "using the bundled RocksDB, which adds about 30 minutes to the first build on two cores: $reason"
    # ccache keeps RocksDB's object files when the target directory changes.
    if have ccache && have gcc && have g++; then
        export CC="${CC:-ccache gcc}" CXX="${CXX:-ccache g++}"
    fi
}
