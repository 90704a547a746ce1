# Installs the programs that render and test the files in deploy/, for scripts/setup. lib.sh has their versions and puts
# them on the PATH.
# shellcheck shell=bash

install_helm() {
    reports "$HELM_RELEASE" helm version || conda_install "$CACHE/helm-$HELM_RELEASE" "kubernetes-helm=$HELM_RELEASE" ||
        die "this needs helm $HELM_RELEASE; put it on the PATH, or install micromamba to get it from conda-forge"
}

# Unpacks Debian 12's program with its libraries. Installing it would start a server.
install_haproxy() (
    ! reports "$HAPROXY_RELEASE" haproxy -v || return 0
    directory="$CACHE/haproxy-$HAPROXY_RELEASE"
    say "installing HAProxy into $directory"
    enter_temporary_directory
    debian_get deb bookworm download "haproxy=$HAPROXY_RELEASE-*" liblua5.3-0 libopentracing{1,-c-wrapper0} ||
        die "cannot download HAProxy $HAPROXY_RELEASE from Debian 12; put it on the PATH"
    unpack_afresh "$directory" ./*.deb
    libraries=("$directory"/usr/lib/*-linux-gnu)
    printf '#!/bin/bash\nLD_LIBRARY_PATH=%q exec %q "$@"\n' "${libraries[0]}" "$directory/usr/sbin/haproxy" >haproxy
    install -D -t "$directory/bin" haproxy
)
