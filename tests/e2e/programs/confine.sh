#!/usr/bin/env bash
# Runs a command that expects to own the machine. It is root only towards files, reaches only its own loopback and its
# own processes, and can write only to the current directory, which also holds its /etc and /run.
#
#   confine.sh COMMAND...
set -euo pipefail

enter() {
    local target
    hostname confined
    ip link set lo up
    # For programs that refuse to advertise a loopback address.
    ip address add 192.0.2.1/32 dev lo
    # With `bind`, this changes only the namespace's mount, and not the file system.
    findmnt --list --noheadings --uniq --output TARGET | while read -r target; do
        ! mountpoint -q "$target" || mount -o remount,bind,ro "$target"
    done
    mount --bind "$PWD" "$PWD"
    mount -o remount,bind,rw "$PWD"
    cd "$PWD"
    mount --bind etc /etc
    mount --bind run /run
    # This shell stays as process 1, to reap orphans.
    HOME="$PWD" TMPDIR="$PWD" setpriv --bounding-set -all,+dac_override --inh-caps -all --no-new-privs "$@"
    exit
}

mkdir etc run
cp -a /etc/{alternatives,ld.so.cache} etc
echo "hosts: files" >etc/nsswitch.conf
printf '127.0.0.1 localhost\n192.0.2.1 confined\n' >etc/hosts
exec unshare --net --pid --uts --ipc --mount --kill-child --mount-proc bash -euo pipefail -c "$(declare -f enter); enter \"\$@\"" - "$@"
