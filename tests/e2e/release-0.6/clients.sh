# Extends the clients of release 0.5 by what 0.6 added. The functions `read_*` and `use_*` print only what does not change by itself.
# shellcheck shell=bash
# shellcheck source=tests/e2e/release-0.5/clients.sh
source "$(dirname "${BASH_SOURCE[0]}")/../release-0.5/clients.sh"

eventually() {
    for _ in {1..600}; do
        "$@" && return
        sleep 0.2
    done
    return 1
}

# Whether the output of a command matches a pattern.
#   prints PATTERN COMMAND...
prints() {
    local output
    output="$("${@:2}" 2>&1)" || true
    grep -qE "$1" <<<"$output"
}

hex() {
    printf %s "$1" | od -An -tx1 | tr -d ' '
}

# Changes collections that have an index of ranks or gaps, and strings in pages.
#   write_ranked ROUND
write_ranked() {
    local number commands=('SELECT 1')
    for number in {1..20}; do
        # Each value goes between the two before it, so its position needs ever more digits.
        commands+=("LINSERT gaps BEFORE m$1$1$1 a$1-$number" "LINSERT gaps AFTER a$1-$number m$1$1$1")
        commands+=("ZREM zset m$((number * 50 + $1))" "ZADD zset $((number * 70)).$1 new$1-$number")
    done
    redis "${commands[@]}" "LREM gaps 1 m70$1" "LSET gaps 900 set$1" 'LPOP gaps' "RPUSH gaps last$1" \
        "LREM short 1 m10$1" "LINSERT short AFTER m90 new$1" "SREM set m50$1" "SADD set new$1" "HDEL hash $1" "HSET hash new $1" \
        "APPEND paged round$1" "SETRANGE paged ${1}6383 across" "SETRANGE sparse ${1}000000 round$1" | uniq
}

read_ranked() {
    local rank commands=('SELECT 1')
    for rank in 0 63 64 700 1023 1024 1400; do
        commands+=("ZRANGE zset $rank $rank WITHSCORES" "ZRANK zset m$rank" "ZCOUNT zset $rank.5 +inf" "LINDEX gaps $rank")
    done
    redis "${commands[@]}" 'ZCARD zset' 'LLEN gaps' 'LPOS gaps m1400' 'LRANGE short 85 105' \
        'STRLEN paged' 'GETRANGE paged 16380 16392' 'GETRANGE paged -20 -1' 'PEXPIRETIME paged' 'STRLEN sparse' 'BITCOUNT sparse'
    redis 'SELECT 1' 'ZRANGE zset 0 -1 WITHSCORES' 'LRANGE gaps 0 -1' 'GET paged' | sha256sum
    # Random members go through the index, and these counts select them all.
    redis 'SELECT 1' 'SRANDMEMBER set 2000' 'HRANDFIELD hash 2000' | cut -d'"' -f2 | LC_ALL=C sort | sha256sum
}

use_ranked() {
    write_ranked 3
    read_ranked
    redis 'SELECT 1' 'ZREMRANGEBYRANK zset 300 1100' 'LTRIM gaps 200 -200' 'ZRANGE zset 299 300' 'LINDEX gaps 500'
    # Each pop removes other members, and the rest are still found by rank.
    redis 'SELECT 1' 'SPOP set 100' 'SPOP set 100' 'SRANDMEMBER set 2000' | cut -d'"' -f2 | LC_ALL=C sort | sha256sum
}

#   configure SETTING ROOT CONTENT
configure() {
    s3 PUT "site?$1" -d "<$2>$3</$2>"
}

read_bucket_settings() {
    local setting
    for setting in tagging cors publicAccessBlock ownershipControls; do
        s3 GET "site?$setting" | grep -oE '<[A-Za-z]+>[^<]+'
    done
    s3 OPTIONS site/page -H 'Origin: https://www.app.test' -H 'Access-Control-Request-Method: PUT' -D - |
        grep -i '^access-control-' | LC_ALL=C sort
    s3 GET site/page -H 'x-amz-checksum-mode: ENABLED' -D - | grep -i '^x-amz-checksum-crc64nvme'
}

use_dead_letter() {
    queue failed ReceiveMessage '"AttributeNames": ["ApproximateReceiveCount"]' '.Messages[] | {Body, Attributes}'
}

# Sidekiq's format.
#   job DIGIT
job() {
    printf '{"args":"%02000d","jid":"a%023d"}' 0 "$1"
}

# Database 4 is over its quota. Job 1 was taken before it filled, job 2 afterwards, and job 3 never.
use_credit() {
    eventually prints OOM redis 'SELECT 4' 'RPUSH probe x'
    for number in 3 1 2 2 2; do
        redis 'SELECT 4' "RPUSH back '$(job $number)'" | cut -c1-11
    done
}

# The clients that popped these jobs never confirmed them.
use_redelivery() {
    eventually prints '\(integer\) 5' redis 'SELECT 2' 'LLEN jobs'
    eventually prints '\(integer\) 1' redis 'SELECT 2' 'LLEN jobs:emptied'
    redis 'SELECT 2' 'LRANGE jobs 0 -1' 'LRANGE jobs:emptied 0 -1' 'PEXPIRETIME jobs:emptied'
}

read_notification_setting() {
    eventually prints x redis 'CONFIG GET notify-keyspace-events'
    redis 'CONFIG GET notify-keyspace-events'
}

# No backup has the state that the following functions use.

# Counts the timers of the keys `timer:*`.
count_timers() {
    drover scan --hex --keyspace redis --prefix 000078 | grep -c "$(hex timer:)"
}

# `timer:due` expired while the node was down, and `timer:later` has a day left.
use_timers() {
    eventually prints '^1$' count_timers
    coproc timeout 1m redis-cli "${TLS[@]}" -u "rediss://$REDIS" SUBSCRIBE __keyevent@0__:expired
    grep -qx 1 <&"${COPROC[0]}"
    redis 'EXISTS timer:due' 'PEXPIRE timer:later 100'
    grep -m1 -x timer:later <&"${COPROC[0]}"
    kill "$COPROC_PID"
    eventually prints '^0$' count_timers
}

read_audit_log() {
    drover --json audit --limit 1000 | jq -c 'select(.action | test("flush|delete|purge|config")) | {actor, action, subject, details}'
}

# An incremental backup reads only the spans whose bounds are above its parent.
use_spans() {
    drover put spans/40 after >/dev/null
    drover --json backup create spans --prefix spans/ --incremental | jq -c '{kind, parent, rows}'
    drover restore spans --prefix spans/ --to-prefix copy/ >/dev/null
    drover scan --prefix copy/ | sha256sum
}
