# Installs Redis, Valkey and the programs that test the Redis port, for scripts/setup. lib.sh has their versions and puts
# them on the PATH.
# shellcheck shell=bash

SIDEKIQ_RELEASE=6.4.1

# Unpacks Debian 12's programs with their libraries. Installing them would start a server.
install_redis() (
    ! { reports "$REDIS_RELEASE" redis-server --version && reports "$REDIS_RELEASE" redis-cli --version; } || return 0
    directory="$CACHE/redis-$REDIS_RELEASE"
    say "installing Redis into $directory"
    enter_temporary_directory
    debian_get deb bookworm download redis-{server,tools}="5:$REDIS_RELEASE-*" libatomic1 libjemalloc2 liblzf1 ||
        die "cannot download Redis $REDIS_RELEASE from Debian 12; put redis-server, redis-cli and redis-benchmark on the PATH"
    mkdir -p "$directory/bin"
    for package in ./*.deb; do
        dpkg-deb -x "$package" "$directory"
    done
    libraries=("$directory"/usr/lib/*-linux-gnu)
    for program in redis-{benchmark,cli,server}; do
        printf '#!/bin/bash\nLD_LIBRARY_PATH=%q exec %q "$@"\n' "${libraries[0]}" "$directory/usr/bin/$program" >"$program"
        install -t "$directory/bin" "$program"
    done
)

# Links only Valkey's own programs, to keep those of its dependencies off the PATH.
install_valkey() {
    local directory="$CACHE/valkey-$VALKEY_RELEASE"
    ! reports "$VALKEY_RELEASE" valkey-server --version || return 0
    conda_install "$directory/packages" "valkey-server=$VALKEY_RELEASE" ||
        die "the tests need valkey-server $VALKEY_RELEASE; put it on the PATH, or install micromamba to get it from conda-forge"
    mkdir -p "$directory/bin"
    ln -sf -t "$directory/bin" "$directory"/packages/bin/valkey-{benchmark,cli,server}
}

# Installs Tcl, and the tests of Redis's source package.
install_tcl_tests() (
    have tclsh8.6 || install_packages tcl8.6 || die "the deep tier needs Tcl; run: sudo apt-get install -y tcl8.6"
    directory="$REDIS_CLIENTS/redis-$REDIS_RELEASE"
    [[ ! -e "$directory/.complete" ]] || return 0
    say "installing Redis's tests into $directory"
    enter_temporary_directory
    debian_get deb-src bookworm source --download-only --tar-only redis ||
        die "cannot download the source of Redis $REDIS_RELEASE from Debian 12"
    mkdir -p "$directory"
    tar -xf "redis_$REDIS_RELEASE.orig.tar.gz" -C "$REDIS_CLIENTS" --no-same-owner "redis-$REDIS_RELEASE/tests"
    touch "$directory/.complete"
)

# Installs Ruby, and unpacks Debian 12's Sidekiq with its gems.
install_sidekiq() (
    have ruby || install_packages ruby || die "the tests need Ruby; run: sudo apt-get install -y ruby"
    release="$SIDEKIQ_RELEASE" directory="$REDIS_CLIENTS/sidekiq"
    [[ ! -e "$directory/.complete-$release" ]] || return 0
    say "installing Sidekiq into $directory"
    enter_temporary_directory
    debian_get deb bookworm download "ruby-sidekiq=$release+*" ruby-{connection-pool,rack,redis} ||
        die "cannot download Sidekiq $release from Debian 12"
    unpack_afresh "$directory" ./*.deb
    touch "$directory/.complete-$release"
)

# Installs PHP, and unpacks Debian 12's packages of a framework with the PHP libraries that they depend on.
#   install_php NAME RELEASE PACKAGE...
install_php() (
    php --ri redis &>/dev/null && php --ri mbstring &>/dev/null || install_packages php-{cli,mbstring,redis} ||
        die "the deep tier needs PHP; run: sudo apt-get install -y php-cli php-mbstring php-redis"
    release="$2" directory="$REDIS_CLIENTS/$1" packages=("${@:3}")
    [[ ! -e "$directory/.complete-$release" ]] || return 0
    say "installing $1 into $directory"
    enter_temporary_directory
    debian_get deb bookworm install --download-only --no-install-recommends php-cli \
        "${packages[@]/%/=$release+*}" || die "cannot download $1 $release from Debian 12"
    unpack_afresh "$directory" archives/php-*_all.deb
    touch "$directory/.complete-$release"
)

#   unpack_afresh DIRECTORY PACKAGE_FILE...
unpack_afresh() {
    local package
    rm -rf "$1"
    mkdir -p "$1"
    for package in "${@:2}"; do
        dpkg-deb -x "$package" "$1"
    done
}

# Installs the job queues of PHP and Python, and the foreign test suites.
install_redis_clients() {
    install_php laravel 8.83.26 php-illuminate-{events,queue,redis}
    install_php symfony 5.4.53 php-symfony-{event-dispatcher,messenger,redis-messenger}
    python_environment "$REDIS_CLIENTS/python-streams" tests/e2e/programs/redis/requirements-streams.txt
    python_environment "$REDIS_CLIENTS/python" tests/e2e/programs/redis/requirements.txt
    python_sources "$REDIS_CLIENTS" tests/e2e/programs/redis/sources.txt
    install_tcl_tests
}
