# Collects the licences of what a package bundles. Sourced by scripts/package.
# shellcheck shell=bash

# Copies the licence files of every linked crate, including those of the C code in it, and prints a line for each crate.
#   crate_licenses DIRECTORY
crate_licenses() {
    local target="$1" crates crate license repository name sources names=()
    crates="$(cargo tree --locked --package drover --edges normal,no-proc-macro --prefix none --color never \
        --format '{p}|{l}|{r}' | grep -v -e ' (/' -e '(\*)$' -e '^$' | sort -u)"
    # A build dependency, whose C++ code is linked.
    crates+=$'\n'"$(cargo tree --locked --package luau0-src --depth 0 --color never --format '{p}|{l}|{r}')"
    while IFS='|' read -r crate license repository; do
        name="${crate/ v/-}"
        sources=("${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"$name")
        [[ -d "${sources[0]}" ]] || die "the source of $crate is not in cargo's registry; run: cargo fetch"
        names+=("${sources[0]}")
        echo "  $name: $license $repository"
    done <<<"$crates"
    find "${names[@]}" -maxdepth 3 -regextype posix-extended \
        -type d -regex '.*/(examples|programs|tests)' -prune -o \
        -type f -iregex '.*/(licen[cs]e|copying|copyright|notice|unlicense)[^/]*' -print |
        tar -cP --files-from - --transform 's|.*/registry/src/[^/]*/||' | tar -x --no-same-owner -C "$target"
}

# Prints the licence of a shared library, and where its text is. The crates have the texts for the code that they can build.
library_license() {
    case "${1%%.so*}" in
        librocksdb) echo "Apache-2.0 AND BSD-3-Clause; librocksdb-sys-*/rocksdb" ;;
        libsnappy) echo "BSD-3-Clause; librocksdb-sys-*/snappy" ;;
        liblz4) echo "BSD-2-Clause; lz4-sys-*/liblz4/lib" ;;
        libzstd) echo "BSD-3-Clause; zstd-sys-*/zstd" ;;
        libgflags) echo "BSD-3-Clause; gflags.txt" ;;
        libz) echo "Zlib; zlib.txt" ;;
        libgcc_s | libstdc++) echo "GPL-3.0-or-later WITH GCC-exception-3.1; gcc.txt" ;;
        *) die "the binary needs $1, whose licence is not known; no package was written. Add it to scripts/licenses.sh" ;;
    esac
}

# Writes LICENSE, NOTICE, copyright and licenses/ in DIRECTORY.
#   write_licenses DIRECTORY [path of a bundled library]...
write_licenses() {
    local target="$1" library license record std
    shift
    cp -r deploy/licenses "$target/licenses"
    cp LICENSE NOTICE "$target"
    std="$(rustc --print sysroot)/share/doc/rust/COPYRIGHT-library.html"
    [[ ! -e "$std" ]] || cp "$std" "$target/licenses/rust.html"
    {
        echo "Drover and the Rust standard library are licensed under Apache-2.0; see LICENSE."
        echo "NOTICE credits the material from other projects in Drover's source."
        printf '\nShared libraries, with the location of their texts in licenses/:\n'
        for library in "$@"; do
            license="$(library_license "${library##*/}")"
            echo "  ${library##*/}: $license"
            # The name of a conda package identifies its recipe and its source.
            if record="$(grep -ls "\"lib/${library##*/}\"" "${library%/*}"/../conda-meta/*.json)"; then
                echo "    from conda-forge's $(basename "$record" .json)"
            fi
        done
        printf '\nRust crates; licenses/ has the texts that each one publishes:\n'
        crate_licenses "$target/licenses"
    } >"$target/copyright"
}
