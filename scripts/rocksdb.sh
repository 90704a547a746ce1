# Chooses between a prebuilt RocksDB and the copy bundled with the librocksdb-sys crate. Sourced by lib.sh.
# shellcheck shell=bash

# Prints the RocksDB version that the Rust bindings are generated for.
bundled_rocksdb_version() {
    grep -A1 '^name = "librocksdb-sys"' "$ROOT/Cargo.lock" | sed -n 's/^version = ".*+\(.*\)"/\1/p'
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
    elif conda_install "$prefix" "rocksdb=$version=*default" && [[ -e "$prefix/lib/librocksdb.so.$version" ]]; then
        export ROCKSDB_LIB_DIR="$prefix/lib"
        export RUSTFLAGS="${RUSTFLAGS:+$RUSTFLAGS }-Clink-arg=-Wl,-rpath,$ROCKSDB_LIB_DIR"
        export RUSTDOCFLAGS="${RUSTDOCFLAGS:+$RUSTDOCFLAGS }-Clink-arg=-Wl,-rpath,$ROCKSDB_LIB_DIR"
        # Link the zstd that RocksDB loads anyway.
        export ZSTD_SYS_USE_PKG_CONFIG=1 PKG_CONFIG_PATH="$ROCKSDB_LIB_DIR/pkgconfig"
        return
    else
        reason="a prebuilt RocksDB $version needs micromamba, mamba or conda, and access to conda-forge"
    fi
    say "using the bundled RocksDB, which makes the first build much longer: $reason"
    # ccache keeps RocksDB's object files when the target directory changes.
    if have ccache && have gcc && have g++; then
        export CC="${CC:-ccache gcc}" CXX="${CXX:-ccache g++}"
    fi
}
