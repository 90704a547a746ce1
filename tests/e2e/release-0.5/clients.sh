# Extends the clients of release 0.4 by what 0.5 added. They use TLS, with the certificates in DROVER_CERTS_DIR. S3 holds that
# port's address, and DROVER the path of the binary. The functions `read_*` and `use_*` print only what does not change by itself.
# shellcheck shell=bash
# shellcheck source=tests/e2e/release-0.4/clients.sh
source "$(dirname "${BASH_SOURCE[0]}")/../release-0.4/clients.sh"

TLS=(--cacert "$DROVER_CERTS_DIR/ca.crt" --cert "$DROVER_CERTS_DIR/client.root.crt" --key "$DROVER_CERTS_DIR/client.root.key")

drover() {
    "$DROVER" --timeout 1m "$@"
}

etcd() {
    etcdctl "${TLS[@]}" --endpoints "https://$ETCD" --command-timeout 60s "$@"
}

# Omits the duration that redis-cli prints after a slow command.
redis() {
    printf '%s\n' "$@" | redis-cli "${TLS[@]}" -u "rediss://$REDIS" --no-raw | sed '/^([0-9.]*s)$/d'
}

aws() {
    curl -sS --fail-with-body --noproxy '*' "${TLS[@]}" "https://$AWS" -H 'Content-Type: application/x-amz-json-1.0' \
        -H "X-Amz-Target: $1" -d "$2" | jq -cS "${3:-.}"
}

#   s3 METHOD PATH [options of curl]
s3() {
    curl -sS --fail-with-body --noproxy '*' "${TLS[@]}" -X "$1" "https://$S3/$2" -H 'Content-Type: text/plain' "${@:3}"
}

# Prints the text of the XML elements whose names match a pattern.
elements() {
    grep -oE "<($1)>[^<]*" | cut -d'>' -f2
}

# Runs a command that must fail, and prints the part of its output that matches a pattern.
#   refused PATTERN COMMAND...
refused() {
    local output
    if output="$("${@:2}" 2>&1)"; then return 1; fi
    grep -oE "$1" <<<"$output" | uniq
}

# Prints COUNT distinct lines of 64 KiB, which compress well.
#   content COUNT
content() {
    seq -f '%065535g' "$1"
}

# Too long for the key of a row. All have the same first 5,999 bytes.
#   long DIGIT
long() {
    printf '%06000d' "$1"
}

# Uploads a first part of 5 MiB, and prints the path of the upload.
#   start_upload OBJECT
start_upload() {
    local upload
    upload="$1?uploadId=$(s3 POST "$1?uploads" -H 'x-amz-meta-round: parts' | elements UploadId)"
    content 80 | s3 PUT "$upload&partNumber=1" --data-binary @-
    echo "$upload"
}

#   complete_upload PATH
complete_upload() {
    local parts
    s3 PUT "$1&partNumber=2" -d 'last part'
    parts="$(s3 GET "$1" | elements ETag | awk '{print "<Part><PartNumber>" NR "</PartNumber><ETag>" $0 "</ETag></Part>"}')"
    s3 POST "$1" -d "<CompleteMultipartUpload>$parts</CompleteMultipartUpload>" | elements ETag
}

#   write_additions ROUND
write_additions() {
    s3 PUT "shop/small/$1" -d "round $1" -H "x-amz-meta-round: $1" -H "x-amz-tagging: round=$1"
    content "2$1" | s3 PUT shop/chunked --data-binary @-
    redis "XADD events $1-1 n 1" "XADD events $1-2 n 2" "XADD events $1-3 n 3" "XREADGROUP GROUP workers w$1 COUNT 2 STREAMS events >" \
        "XACK events workers $1-1" "XCLAIM events workers w$1 0 1-2" \
        "SADD long-set $(long "$1")" "HSET long-hash $(long "$1") $1" "ZADD long-zset 7 $(long "$1")" "SET $(long "$1") $1" \
        "SETBIT bitmap ${1}00000000 1" "PFADD visitors a b $1"
}

read_additions() {
    local object
    s3 GET '' | elements Name
    s3 GET 'shop?list-type=2' | elements 'Key|ETag|Size'
    for object in $(s3 GET shop | elements Key); do
        s3 GET "shop/$object" -D headers | sha256sum
        grep -iE '^(content-type|x-amz-meta-)' headers | LC_ALL=C sort
    done
    s3 GET 'shop/small/1?tagging' | elements 'Key|Value'
    s3 GET shop/parts --range 5242875-5242883 -w '\n'
    redis 'XINFO GROUPS events' 'XPENDING events workers' 'XRANGE events - +' \
        'SCARD long-set' "SISMEMBER long-set $(long 1)" "SISMEMBER long-set $(long 9)" 'HLEN long-hash' "HGET long-hash $(long 2)" \
        'ZRANGE long-zset 0 -1 WITHSCORES' "GET $(long 1)" 'BITCOUNT bitmap' 'BITPOS bitmap 1' 'STRLEN bitmap' 'PFCOUNT visitors' \
        'SELECT 5' 'LLEN finished' 'GET finished:lock' 'PEXPIRETIME finished:lock' 'GET finished:overdue'
}

use_additions() {
    s3 GET 'shop?uploads' | elements 'Key|UploadId|Initiated'
    complete_upload "$(cat upload)"
    refused PreconditionFailed s3 PUT shop/small/1 -d again -H 'If-None-Match: *'
    s3 DELETE shop/small/2
    # The third field of a pending entry is its idle time.
    redis 'XPENDING events workers - + 10' | grep -v '^   3) '
    redis "SREM long-set $(long 1)" "HDEL long-hash $(long 1)" "ZREM long-zset $(long 1)"
    write_additions 3
    read_additions
}

# Reads an object as the user of an access key, with no client certificate.
#   signed KEY_FILE OBJECT
signed() {
    curl -sS --fail-with-body --noproxy '*' "${TLS[@]:0:2}" "https://$S3/$2" -w '\n' --aws-sigv4 aws:amz:us-east-1:s3 \
        --user "$(jq -r '.id + ":" + .secret' "$1")" -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD'
}

use_credentials() {
    signed valid.access-key shop/small/1
    refused AccessDenied signed valid.access-key private/any
    refused InvalidAccessKeyId signed revoked.access-key shop/small/1
    drover --json --token-file endless.token user whoami | jq -r .user
    # Both are rows of tokens, and each list must have only its own.
    drover --json access-key list | jq -c '[.. | .id? // empty]'
    drover --json token list | jq -c '[.. | .id? // empty]'
}

# No backup has the state that the following functions use.

read_interrupted_transactions() {
    redis 'SELECT 5' 'LRANGE committed 0 -1' 'GET committed:lock' 'PEXPIRETIME committed:lock' 'GET committed:overdue' \
        'SELECT 6' 'EXISTS prepared' 'GET prepared:lock' 'PEXPIRETIME prepared:lock' 'GET prepared:overdue' 'RPUSH prepared free'
}

# Native history of the same age is collected.
read_kept_history() {
    refused 'has been compacted' etcd get history --rev "$(cat 1.revision)"
    etcd get history --rev "$(cat 2.revision)"
    etcd get history --rev "$(cat 3.revision)"
    refused '^error: [A-Z_]+' drover get history --at "$(cat collected.timestamp)"
}

use_quotas() {
    drover --json keyspace list | jq -c '.keyspaces[] | select(.quota) | [.name, .quota.bytes, .quota.exceeded]'
    refused 'DISK_FULL|over its quota' drover put k v --keyspace limited
    drover keyspace quota limited --remove >/dev/null
    drover increment count --keyspace limited
}

use_revert() {
    local options
    read -ra options <undo
    drover --json revert "${options[@]}" --yes | jq -c '{created, replaced, deleted, newer}'
    drover scan --prefix r/
}
