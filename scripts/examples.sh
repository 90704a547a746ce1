# Installs the tools of the Go examples, and generates their stubs. Sourced by scripts/setup, scripts/lint and their test.
# shellcheck shell=bash

GO_RELEASE=1.26.3
GRPC_GO_RELEASE=1.64.0
GO_DIRECTORY="$CACHE/go-$GO_RELEASE"
GO_PACKAGES="$CACHE/grpc-go-$GRPC_GO_RELEASE"

# Go's libraries and protoc plugins are Debian 13's, because Debian 12's gRPC lacks `NewClient`.
install_example_tools() (
    reports "go$GO_RELEASE " go version || conda_install "$GO_DIRECTORY" "go-nocgo=$GO_RELEASE" ||
        die "the examples need Go $GO_RELEASE; put it on the PATH, or install micromamba to get it from conda-forge"
    [[ ! -e "$GO_PACKAGES/.complete" ]] || return 0
    say "installing gRPC for Go into $GO_PACKAGES"
    enter_temporary_directory
    debian_get deb trixie download {golang-google-grpc-dev,protoc-gen-go-grpc}="$GRPC_GO_RELEASE-*" protoc-gen-go \
        golang-{github-golang-protobuf-1-5,google-{genproto,protobuf},golang-x-{net,sys,text}}-dev ||
        die "cannot download gRPC $GRPC_GO_RELEASE for Go from Debian 13"
    unpack_afresh "$GO_PACKAGES" ./*.deb
    touch "$GO_PACKAGES/.complete"
)

# Copies the Go examples to DIRECTORY/src/drover with their stubs, and exports the variables with which Go builds them.
#   stage_go DIRECTORY
stage_go() {
    # Debian's libraries are a GOPATH, not modules. With -trimpath, Go reuses its cache in any directory.
    export GO111MODULE=off GOPATH="$1:$GO_PACKAGES/usr/share/gocode" GOCACHE="$CACHE/go-build" GOFLAGS=-trimpath CGO_ENABLED=0
    export PATH="$GO_DIRECTORY/bin:$GO_PACKAGES/usr/bin:$PATH"
    mkdir -p "$1/src/drover"
    cp -R "$ROOT"/clients/go/{feed,transfer} "$1/src/drover"
    generate_stubs "$1/src/drover" go
}

# Runs the manual's command, which finds the protos two directories up.
#   generate_stubs DIRECTORY GENERATOR
generate_stubs() (
    cd "$1" || exit
    ln -sfn "$ROOT/proto" ../../proto
    commands="$(grep -E "^(protos=|protoc .* --$2_out=)" "$ROOT/docs/using/grpc.md")"
    eval "$commands"
)
