# Installs etcd, and the programs that test the etcd port, for scripts/setup. lib.sh has their versions and puts them on
# the PATH.
# shellcheck shell=bash

# Debian 12 and conda-forge have only etcd 3.4, so this unpacks Debian 13's programs, which also run on Debian 12.
install_etcd() (
    ! { reports "$ETCD_RELEASE" etcd --version && reports "$ETCD_RELEASE" etcdctl version; } || return 0
    say "installing etcd into $CACHE/etcd-$ETCD_RELEASE"
    enter_temporary_directory
    debian_get deb trixie download etcd-{server,client}="$ETCD_RELEASE-*" ||
        die "cannot download etcd and etcdctl $ETCD_RELEASE from Debian 13; put them on the PATH"
    for package in ./*.deb; do
        dpkg-deb -x "$package" unpacked
    done
    install -D -t "$CACHE/etcd-$ETCD_RELEASE" unpacked/usr/bin/{etcd,etcdctl}
)

has_kubernetes() {
    local program
    for program in kube-{apiserver,controller-manager,scheduler}; do
        reports "$KUBERNETES_RELEASE" "$program" --version || return
    done
    reports "$KUBERNETES_RELEASE" kubectl version --client && reports "$KUBERNETES_RELEASE" kubeadm version --output short
}

# Keeps only the control plane and its tools. The packages hold all of Kubernetes.
install_kubernetes() {
    local directory="$CACHE/kubernetes-$KUBERNETES_RELEASE" programs=(kube-{apiserver,controller-manager,scheduler} kubeadm kubectl)
    ! has_kubernetes || return 0
    conda_install "$directory/packages" kubernetes-{server,node,client}="$KUBERNETES_RELEASE" ||
        die "this needs ${programs[*]} $KUBERNETES_RELEASE; put them on the PATH, or install micromamba to get them from conda-forge"
    install -t "$directory" "${programs[@]/#/$directory/packages/bin/}"
    rm -rf "$directory/packages"
}

# Installs PostgreSQL, Patroni, and the Python libraries with their tests.
install_etcd_clients() {
    local lists=tests/e2e/programs postgresql=18.6
    python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))' || die "the deep tier needs Python 3.11 or newer as python3"
    python_environment "$ETCD_CLIENTS/python" "$lists/requirements.txt"
    python_environment "$ETCD_CLIENTS/python-etcd3" "$lists/requirements-etcd3.txt"
    conda_install "$CACHE/postgresql-$postgresql" "postgresql=$postgresql" ||
        die "the deep tier needs PostgreSQL $postgresql; install micromamba to get it from conda-forge"
    ln -sfn "$CACHE/postgresql-$postgresql" "$ETCD_CLIENTS/postgresql"
    python_sources "$ETCD_CLIENTS" "$lists/sources.txt"
}
