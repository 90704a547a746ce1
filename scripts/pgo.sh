# Builds `drover` with profile-guided optimization. Sourced by scripts/build.
# shellcheck shell=bash

# Sets PROFDATA to an llvm-profdata that reads the profiles of this rustc.
find_profdata() {
    local llvm
    llvm="$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')"
    PROFDATA="$(rustc --print target-libdir)/../bin/llvm-profdata"
    [[ ! -x "$PROFDATA" ]] || return 0
    PROFDATA="$CACHE/llvm-tools-$llvm/bin/llvm-profdata"
    conda_install "$CACHE/llvm-tools-$llvm" "llvm-tools=$llvm" ||
        die "--pgo needs llvm-profdata of LLVM $llvm; run: rustup component add llvm-tools"
}

# Runs three instrumented nodes under load on every port. A node writes its profile only if it exits by itself.
train() {
    local mix
    local -x LLVM_PROFILE_FILE="$1/%m.profraw" STOP_SIGNAL=INT ROUNDS=1 SECONDS_EACH=4 KEYS=10000
    scripts/bench ab "$BIN/drover" "$BIN/drover" >&2
    for mix in get bank; do
        MIX="$mix" ROWS=native scripts/bench ab "$BIN/drover" "$BIN/drover" >&2
    done
}

# Builds twice with the `dist` profile, and sets BIN to the directory of the result.
build_with_pgo() {
    local host dir build
    find_profdata
    host="$(rustc --print host-tuple)" dir="$(target_dir)/pgo"
    BIN="$dir/$host/dist"
    # With --target, the flags do not apply to build scripts. Both builds select the same packages, because their
    # features are part of the symbol names that the profile refers to.
    build=(cargo build --locked --profile dist --target "$host" --target-dir "$dir"
        --package drover --package drover-port-bench --bin drover)
    RUSTFLAGS="${RUSTFLAGS:-} -Cprofile-generate" step "instrumented build" "${build[@]}" \
        --bin=drover-{aws,etcd,resp,s3}-bench
    rm -rf "$dir/profiles"
    step "training" train "$dir/profiles"
    "$PROFDATA" merge --output "$dir/drover.profdata" "$dir/profiles"
    RUSTFLAGS="${RUSTFLAGS:-} -Cprofile-use=$dir/drover.profdata" step "optimized build" "${build[@]}"
}
