# Extends the clients of release 0.6 by what 0.7 added. The functions `read_*` and `use_*` print only what does not change by itself.
# shellcheck shell=bash
# shellcheck source=tests/e2e/release-0.6/clients.sh
source "$(dirname "${BASH_SOURCE[0]}")/../release-0.6/clients.sh"

# Prints the keys of a keyspace's rows under a prefix, all in hexadecimal.
#   row_keys KEYSPACE PREFIX
row_keys() {
    drover --json scan --hex --keys-only --keyspace "$1" --prefix "$2" | jq -r .key_hex
}

#   has_no_rows KEYSPACE PREFIX
has_no_rows() {
    local keys
    keys="$(row_keys "$@")" && [[ -z "$keys" ]]
}

read_lifecycle_rules() {
    s3 GET 'site?lifecycle' | grep -oE '<[A-Za-z]+>[^<]+'
}

# The upload under `tmp/` became overdue while the node was down. The rule of the other one is disabled.
use_lifecycle_rules() {
    eventually prints NoSuchUpload s3 GET "$(cat overdue.upload)"
    s3 GET 'site?uploads' | elements Key
    s3 POST 'site/tmp/new?uploads' -D - | grep -i '^x-amz-abort-'
}

# The set `due` expired while the node was down, and `later` has a day left. Firing a timer replaces or deletes it.
use_sweeper_timers() {
    local timer
    while read -r timer; do
        eventually has_no_rows redis-1 "$timer"
    done <timers
    eventually has_no_rows redis-1 "$(hex due)"
    row_keys redis-1 000065 | cut -c23- | sort -u
    redis 'SELECT 1' 'EXISTS due' 'SCARD later' 'PEXPIRETIME later'
}

# The native keys and those of `bulk`, which the incremental backup changes.
read_native_rows() {
    drover scan
    drover scan --keyspace bulk | sha256sum
    drover --json keyspace list | jq -c '[.keyspaces[].name] | sort'
}

# No backup has the state that the following functions use.

# Only the elements of the replaced set are left of it, and no hint leads to them.
use_sweeper_walk() {
    eventually prints '^1$' eval "row_keys redis-1 $(hex replaced) | wc -l"
    redis 'SELECT 1' 'GET replaced'
}

use_holds() {
    local at
    at="$(drover --json hold list | jq -r '.holds[] | select(.name == "audit").at')"
    drover --json hold list | jq -c '.holds[] | select(.name == "audit") | {at, keyspaces}'
    eventually prints SNAPSHOT_TOO_OLD drover get k --keyspace free --at "$at"
    drover get k --keyspace held --at "$at"
    drover hold release audit >/dev/null
    eventually prints SNAPSHOT_TOO_OLD drover get k --keyspace held --at "$at"
}

read_leader_zones() {
    drover balance show | grep -o east,west
}

# Both certificates are from the release's CA. No `ca.crl` has the revocation.
use_revocations() {
    local name
    cat old-ca.crt >>"$DROVER_CERTS_DIR/ca.crt"
    for name in valid revoked; do
        cp "$DROVER_CERTS_DIR/ca.crt" $name
    done
    eventually drover --certs-dir valid get a 2>/dev/null
    refused 'has been revoked' "$DROVER" --certs-dir revoked get a
}

read_standby() {
    { drover --json standby status || true; } | jq -c '.standby | del(.lag_seconds, .overdue)'
    refused standby drover put k v
}

# Undoes the interrupted round.
use_last_applied() {
    drover standby promote --last-applied --yes >/dev/null
    read_native_rows
}

# Finishes the interrupted round.
use_newest_backup() {
    drover standby promote backups --identity backup.key --yes >/dev/null
    read_native_rows
}
