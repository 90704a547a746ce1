#!/usr/bin/env bash
# Tries etcdctl's commands on an empty keyspace, and writes files into the current directory.
#
#   ETCDCTL_ENDPOINTS=URLS DROVER_ENDPOINTS=ADDRESSES [DROVER_CERTS_DIR=DIR] etcdctl.sh DROVER
set -euo pipefail
: "${ETCDCTL_ENDPOINTS:?}" "${DROVER_ENDPOINTS:?}"
DROVER="$1"
CERTS="${DROVER_CERTS_DIR:-}"
IFS=, read -ra URLS <<<"$ETCDCTL_ENDPOINTS"
export ETCDCTL_COMMAND_TIMEOUT=60s ETCDCTL_DIAL_TIMEOUT=60s ETCDCTL_KEEPALIVE_TIMEOUT=60s
[[ -z "$CERTS" ]] || export ETCDCTL_CACERT="$CERTS/ca.crt" ETCDCTL_CERT="$CERTS/client.root.crt" ETCDCTL_KEY="$CERTS/client.root.key"
trap 'jobs -pr | xargs -r kill' EXIT

fail() {
    echo "line ${BASH_LINENO[-3]}: $*" >&2
    exit 1
}

# Matches a file, with its white space reduced to single spaces, against a shell pattern.
matches() {
    local words
    read -rd '' -a words <"$1" || true
    # shellcheck disable=SC2053  # It is a pattern.
    [[ "${words[*]}" == $2 ]]
}

#   prints PATTERN ARGUMENT...
prints() {
    timeout 120 etcdctl "${@:2}" >out || fail "etcdctl ${*:2} failed: $(<out)"
    matches out "$1" || fail "etcdctl ${*:2} printed '$(<out)' instead of '$1'"
}

#   refuses PART-OF-THE-ERROR ARGUMENT...
refuses() {
    ! timeout 120 etcdctl "${@:2}" >out 2>&1 || fail "etcdctl ${*:2} succeeded: $(<out)"
    matches out "*$1*" || fail "etcdctl ${*:2} printed '$(<out)' instead of '$1'"
}

# Runs etcdctl in the background, with its output in the file NAME.
#   start NAME ARGUMENT...
declare -A STARTED
start() {
    : >"$1"
    etcdctl "${@:2}" <&0 >"$1" &
    STARTED[$1]=$!
}

#   await NAME PATTERN
await() {
    local deadline=$((SECONDS + 60))
    until matches "$1" "$2"; do
        ((SECONDS < deadline)) || fail "$1 printed '$(<"$1")' instead of '$2'"
        sleep 0.05
    done
}

# Waits for the output, and then ends the command.
finish() {
    await "$@"
    kill "${STARTED[$1]}"
    wait "${STARTED[$1]}" || true
}

revision_of() {
    etcdctl "$@" -w fields | sed -n 's/^"Revision" : //p'
}

keys() {
    local first
    first="$(revision_of put fruit/apple red)"
    prints OK put fruit/cherry dark
    prints OK put fruit/banana <<<yellow
    prints 'OK fruit/apple red' put fruit/apple green --prev-kv
    prints 'fruit/apple green' get fruit/apple
    prints 'fruit/apple red' get fruit/ --prefix --rev "$first"
    prints "*\"create_revision\":$first,*\"version\":2,*\"more\":true,\"count\":3}" get '' --prefix --limit 1 -w json
    prints 'green yellow' get fruit/a fruit/c --print-value-only --consistency s
    prints 'fruit/cherry fruit/banana' get fruit/b --from-key --keys-only --order DESCEND
    prints 'dark green yellow' get fruit/ --prefix --print-value-only --sort-by VALUE
    prints 'dark yellow green' get fruit/ --prefix --print-value-only --sort-by MODIFY
    prints '*"Count" : 3' get fruit/ --prefix --count-only -w fields
    refuses 'required revision is a future revision' get fruit/apple --rev 9000000000000000

    local txn=$'value("fruit/apple") = "green"\n\nput fruit/apple ripe\ndel fruit/cherry\n\nget fruit/apple\n'
    prints 'SUCCESS OK 1' txn <<<"$txn"
    prints 'FAILURE fruit/apple ripe' txn <<<"$txn"
    refuses 'duplicate key given in txn request' txn <<<$'\nput a 1\nput a 2\n\n'
    prints 0 del fruit/cherry
    prints '2 fruit/apple ripe fruit/banana yellow' del fruit/ --prefix --prev-kv
    prints '' get '' --from-key
}

watches() {
    local first last input
    first="$(revision_of put w/a 1)"
    start watcher watch w/ --prefix --prev-kv --rev "$first"
    await watcher 'PUT w/a 1'
    prints OK put w/a 2
    last="$(revision_of del w/a)"
    finish watcher 'PUT w/a 1 PUT w/a 1 w/a 2 DELETE w/a 2 w/a'
    start watcher watch w/a --rev "$last" -- printenv ETCD_WATCH_REVISION
    finish watcher 'DELETE w/a [1-9]*'

    mkfifo input
    exec {input}<>input
    start watcher watch --interactive <&"$input"
    echo "watch w/a --rev $last" >&"$input"
    await watcher 'DELETE w/a'
    echo progress >&"$input"
    finish watcher 'DELETE w/a progress notify: [1-9]*'

    prints "compacted revision $last" compaction "$last" --physical
    refuses 'required revision has been compacted' compaction "$last"
    refuses 'required revision has been compacted' get w/a --rev "$first"
    refuses 'required revision has been compacted' watch w/a --rev "$first"
}

leases() {
    local id
    prints 'lease * granted with TTL(900s)' lease grant 900
    read -r _ id _ <out
    prints OK put leased 1 --lease "$id"
    prints OK put leased 2 --ignore-lease
    prints OK put leased --ignore-value --lease "$id"
    prints 'leased 2' get leased
    prints "found 1 leases $id" lease list
    prints "lease $id granted with TTL(900s), remaining(???s), attached keys(?leased?)" lease timetolive "$id" --keys
    prints "lease $id keepalived with TTL(900)" lease keep-alive "$id" --once
    start keeper lease keep-alive "$id"
    finish keeper "lease $id keepalived with TTL(900)"
    prints "lease $id revoked" lease revoke "$id"
    prints '' get leased
    prints "lease $id already expired" lease timetolive "$id"
    refuses 'requested lease not found' lease revoke "$id"
    refuses 'requested lease not found' put leased 1 --lease "$id"
}

locks_and_elections() {
    start queue watch turn/ --prefix --rev "$(revision_of get turn/)"
    start holder lock turn/lock --ttl 60
    await holder 'turn/lock/*'
    start waiter lock turn/lock --ttl 60 echo locked
    await queue 'PUT * PUT *'
    await waiter ''
    finish holder '*'
    await waiter locked

    start ann elect turn/vote ann
    await ann 'turn/vote/* ann'
    start observer elect turn/vote --listen
    start bob elect turn/vote bob
    finish queue '* bob*'
    await observer 'turn/vote/* ann'
    await bob ''
    finish ann '*'
    finish observer 'turn/vote/* ann turn/vote/* bob'
    finish bob 'turn/vote/* bob'
}

mirror() {
    local tls=()
    [[ -z "$CERTS" ]] || tls=(--dest-cacert "$ETCDCTL_CACERT" --dest-cert "$ETCDCTL_CERT" --dest-key "$ETCDCTL_KEY")
    start copies watch to/ --prefix --rev "$(revision_of put from/a 1)"
    start mirror make-mirror --prefix from/ --dest-prefix to/ "${tls[@]}" "${URLS[0]}"
    await copies 'PUT to/a 1'
    prints 1 del from/a
    finish copies 'PUT to/a 1 DELETE to/a'
    finish mirror '*'
}

cluster() {
    local url
    for url in "${URLS[@]}"; do
        prints "*, started, *, $url, false*" member list
        prints "*$url, *, 3.5.24, *" endpoint status --cluster
        prints "*\"endpoint\":\"$url\",\"health\":true*" endpoint health -w json
    done
    prints '*B, true, false, *' endpoint status
    prints 'Finished defragmenting *' defrag
    prints '' alarm list
    prints '' alarm disarm
}

unsupported() {
    ETCDCTL_ENDPOINTS="${URLS[0]}" refuses 'drover backup' snapshot save snapshot.db
    refuses 'drover group' endpoint hashkv
    refuses 'drover group' move-leader 1
    refuses 'drover server' member add new --peer-urls "${URLS[0]}"
    refuses 'drover node' member remove 1
    refuses 'drover ' member update 1 --peer-urls "${URLS[0]}"
    refuses 'drover ' member promote 1
    refuses 'drover ' auth enable
    refuses 'drover ' auth disable
    refuses 'drover token' user add ann:secret
    refuses 'drover token' user passwd ann --interactive=false <<<secret
}

users_and_roles() {
    prints 'User ann created' user add ann --no-password
    prints 'Role readers created' role add readers
    prints 'Role readers updated' role grant-permission readers read a --prefix
    refuses '--prefix' role grant-permission readers read a
    prints '* is granted *' user grant-role ann readers
    refuses 'drover user grant' user grant-role ann root
    prints 'User: ann Roles: readers' user get ann
    prints 'Role readers KV Read: * (prefix a) KV Write:' role get readers
    prints 'ann root' user list
    prints 'admin monitor operator readers' role list
    prints '* is revoked *' role revoke-permission readers a --prefix
    prints '* is revoked *' user revoke-role ann readers
    prints 'Role readers deleted' role delete readers
    prints 'User ann deleted' user delete ann
}

authentication() {
    local token
    if [[ -z "$CERTS" ]]; then
        prints 'Authentication Status: false *' auth status
        prints OK put shop/a 1 --user shop:ignored
        return
    fi
    prints 'Authentication Status: true *' auth status
    "$DROVER" role create shop --keyspace etcd --read shop/ --write shop/ --timeout 60s
    "$DROVER" user create shop --role shop --timeout 60s
    "$DROVER" cert client shop
    token="$("$DROVER" token create shop --timeout 60s)"

    export ETCDCTL_CERT="$CERTS/client.shop.crt" ETCDCTL_KEY="$CERTS/client.shop.key"
    prints OK put shop/a 1
    prints locked lock shop/lock --ttl 60 echo locked
    prints '*"health":true*' endpoint health -w json
    refuses 'permission denied' put other 1

    unset ETCDCTL_CERT ETCDCTL_KEY
    prints 'shop/a 1' get shop/a --user "shop:$token"
    refuses 'permission denied' get other --user "shop:$token"
    refuses 'authentication failed' get shop/a --user shop:wrong
    refuses 'user name is empty' get shop/a
}

keys
watches
leases
locks_and_elections
mirror
cluster
unsupported
users_and_roles
authentication
