# Installs etcd, and the programs that test the etcd port, for scripts/setup. lib.sh has their versions and puts them on
# the PATH.
# shellcheck shell=bash

# Succeeds if a command runs and prints the given version.
#   reports VERSION COMMAND...
reports() {
    [[ "$("${@:2}" 2>/dev/null)" == *"$1"* ]]
}

# Debian 12 and conda-forge have only etcd 3.4, so this unpacks Debian 13's programs, which also run on Debian 12. It
# uses the system's mirror, and leaves the system's sources and package lists alone.
install_etcd() (
    ! { reports "$ETCD_RELEASE" etcd --version && reports "$ETCD_RELEASE" etcdctl version; } || return 0
    advice="cannot download etcd and etcdctl $ETCD_RELEASE from Debian 13; put them on the PATH"
    # shellcheck disable=SC2016  # apt expands the field.
    mirror="$(apt-get indextargets --no-release-info --format '$(REPO_URI)' 'Component: main' | grep '/debian/$' | sed -n 1p)" ||
        die "$advice"
    say "installing etcd into $CACHE/etcd-$ETCD_RELEASE"
    work="$(mktemp -d)"
    trap 'rm -rf "$work"' EXIT
    cd "$work" || exit
    mkdir -p lists/partial none
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg target=Packages] $mirror trixie main" >sources.list
    apt=(apt-get -qq -o "Dir::Etc::SourceList=$work/sources.list" -o "Dir::Etc::SourceParts=$work/none"
        -o "Dir::State::Lists=$work/lists" -o "Dir::Cache=$work")
    # apt drops root's privileges to download.
    ((EUID)) || chown _apt .
    { "${apt[@]}" update && "${apt[@]}" download etcd-{server,client}="$ETCD_RELEASE-*"; } >&2 || die "$advice"
    for package in ./*.deb; do
        dpkg-deb -x "$package" unpacked
    done
    install -D -t "$CACHE/etcd-$ETCD_RELEASE" unpacked/usr/bin/{etcd,etcdctl}
)

# Keeps two programs of the packages, which hold all of Kubernetes.
install_kubernetes() {
    local directory="$CACHE/kubernetes-$KUBERNETES_RELEASE"
    ! { reports "$KUBERNETES_RELEASE" kube-apiserver --version && reports "$KUBERNETES_RELEASE" kubectl version --client; } ||
        return 0
    conda_install "$directory/packages" kubernetes-{server,client}="$KUBERNETES_RELEASE" ||
        die "the tests need kube-apiserver and kubectl $KUBERNETES_RELEASE; put them on the PATH, or install micromamba to get them from conda-forge"
    install -t "$directory" "$directory"/packages/bin/{kube-apiserver,kubectl}
    rm -rf "$directory/packages"
}

# Installs PostgreSQL, Patroni, and the Python libraries with their tests.
install_etcd_clients() {
    local lists=tests/e2e/programs sources="$ETCD_CLIENTS/sources" postgresql=18.6 archive
    python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))' || die "the deep tier needs Python 3.11 or newer as python3"
    python_environment "$ETCD_CLIENTS/python" "$lists/requirements.txt"
    python_environment "$ETCD_CLIENTS/python-etcd3" "$lists/requirements-etcd3.txt"
    conda_install "$CACHE/postgresql-$postgresql" "postgresql=$postgresql" ||
        die "the deep tier needs PostgreSQL $postgresql; install micromamba to get it from conda-forge"
    ln -sfn "$CACHE/postgresql-$postgresql" "$ETCD_CLIENTS/postgresql"
    ! cmp -s "$lists/sources.txt" "$sources/installed" || return 0
    rm -rf "$sources"
    "$ETCD_CLIENTS/python/bin/pip" --quiet --disable-pip-version-check download --no-deps --dest "$sources" \
        --requirement "$lists/sources.txt" >&2
    for archive in "$sources"/*.tar.gz; do
        tar -xf "$archive" -C "$sources" --no-same-owner
    done
    cp "$lists/sources.txt" "$sources/installed"
}
