# What the clients of the ports do before and after the upgrade. ETCD, REDIS and AWS hold the ports' addresses.
# `read_rows` and `use_rows` print only what does not change by itself.
# shellcheck shell=bash
set -euo pipefail

etcd() {
    etcdctl --endpoints "$ETCD" --command-timeout 60s "$@"
}

#   redis COMMAND...
redis() {
    printf '%s\n' "$@" | redis-cli -u "redis://$REDIS" --no-raw
}

#   aws TARGET BODY [FILTER]
aws() {
    curl -sS --fail-with-body --noproxy '*' "http://$AWS" -H 'Content-Type: application/x-amz-json-1.0' \
        -H "X-Amz-Target: $1" -d "$2" | jq -cS "${3:-.}"
}

#   table OPERATION [FIELDS] [FILTER]
table() {
    aws "DynamoDB_20120810.$1" "{\"TableName\": \"items\"${2:+, $2}}" "${3:-}"
}

#   queue NAME OPERATION [FIELDS] [FILTER]
queue() {
    aws "AmazonSQS.$2" "{\"QueueUrl\": \"http://localhost/123456789012/$1\"${3:+, $3}}" "${4:-}"
}

count_once() {
    aws DynamoDB_20120810.TransactWriteItems '{"ClientRequestToken": "once", "TransactItems": [{"Update": {
        "TableName": "items", "Key": {"p": {"S": "counter"}, "s": {"N": "0"}},
        "UpdateExpression": "ADD n :one", "ExpressionAttributeValues": {":one": {"N": "1"}}}}]}'
}

create_objects() {
    etcd lease grant 86400 | cut -d' ' -f2 >./lease
    redis 'SCRIPT LOAD "return ARGV[1]"' >script
    table CreateTable '"BillingMode": "PAY_PER_REQUEST", "AttributeDefinitions": [
        {"AttributeName": "p", "AttributeType": "S"}, {"AttributeName": "s", "AttributeType": "N"},
        {"AttributeName": "b", "AttributeType": "B"}],
        "KeySchema": [{"AttributeName": "p", "KeyType": "HASH"}, {"AttributeName": "s", "KeyType": "RANGE"}],
        "GlobalSecondaryIndexes": [{"IndexName": "global", "Projection": {"ProjectionType": "KEYS_ONLY"},
            "KeySchema": [{"AttributeName": "b", "KeyType": "HASH"}]}],
        "LocalSecondaryIndexes": [{"IndexName": "local", "Projection": {"ProjectionType": "ALL"},
            "KeySchema": [{"AttributeName": "p", "KeyType": "HASH"}, {"AttributeName": "b", "KeyType": "RANGE"}]}]'
    table UpdateTimeToLive '"TimeToLiveSpecification": {"Enabled": true, "AttributeName": "expiry"}'
    count_once
    aws AmazonSQS.CreateQueue '{"QueueName": "dead"}'
    aws AmazonSQS.CreateQueue '{"QueueName": "jobs", "tags": {"team": "a"}, "Attributes": {"RedrivePolicy":
        "{\"deadLetterTargetArn\": \"arn:aws:sqs:us-east-1:123456789012:dead\", \"maxReceiveCount\": 5}"}}'
    aws AmazonSQS.CreateQueue '{"QueueName": "jobs.fifo",
        "Attributes": {"FifoQueue": "true", "ContentBasedDeduplication": "true"}}'
    queue jobs SendMessage '"MessageBody": "in flight"'
    queue jobs.fifo SendMessage '"MessageBody": "in flight", "MessageGroupId": "g"'
    for name in jobs jobs.fifo; do
        queue $name ReceiveMessage '"VisibilityTimeout": 40000' '.Messages[0].ReceiptHandle' >$name.receipt
    done
}

# Redis stores a small collection in its head, and a large one in rows.
#   write_rows ROUND
write_rows() {
    local size members long
    long="$(printf '%03000d' "$1")"
    etcd put overwritten "$1"
    etcd put "leased/$1" v --lease "$(cat lease)"
    etcd del last/ --prefix
    etcd put "last/$1" v
    for size in 2 300; do
        members="$(seq -s ' ' "${1}000" $((${1}000 + size - 1)))"
        redis "RPUSH list$size $members" "LPOP list$size" "SADD set$size $members" "HSET hash$size $members" \
            "ZADD zset$size $members -1.5 low"
    done
    redis "SET \"zero\\x00\" \"\\xff$1\"" "SET ttl $1 EX 86400" 'INCR count' "XADD stream MAXLEN 2 $1-1 round $1" \
        "HSET hash300 $long $long" "SADD set300 $long" "ZADD zset300 7 $long" 'SELECT 3' "SET other $1"
    table PutItem '"Item": {"p": {"S": "é"}, "s": {"N": "-'"$1"'.5"}, "b": {"B": "AP8="}, "expiry": {"N": "4000000000"},
        "m": {"M": {"l": {"L": [{"NULL": true}, {"BOOL": true}]}}}, "ss": {"SS": ["a"]}, "ns": {"NS": ["1E+20"]},
        "bs": {"BS": ["AA=="]}}'
    queue jobs SendMessage '"MessageBody": "'"$1"'", "MessageAttributes": {"a": {"DataType": "String", "StringValue": "v"}}'
    queue jobs SendMessage '"MessageBody": "delayed", "DelaySeconds": 900'
    queue jobs.fifo SendMessage '"MessageBody": "'"$1"'", "MessageGroupId": "g"'
}

read_collections() {
    for size in 2 300; do
        redis "LRANGE list$size 0 -1" "ZRANGE zset$size 0 -1 WITHSCORES" "ZSCORE zset$size 1001" \
            "HGET hash$size 1000" "SISMEMBER set$size 1001" "SCARD set$size" "HLEN hash$size"
        redis "SMEMBERS set$size" | cut -d'"' -f2 | LC_ALL=C sort
        redis "HGETALL hash$size" | cut -d'"' -f2 | paste - - | LC_ALL=C sort
    done
    redis 'GET "zero\x00"' 'GET count' 'XRANGE stream - +' DBSIZE "EVALSHA $(cat script) 0 kept" 'SELECT 3' 'GET other'
    for index in '' '"IndexName": "global"' '"IndexName": "local"'; do table Scan "$index" '.Items[]'; done
}

read_rows() {
    etcd get '' --prefix -w json | jq -c '.kvs[] | .lease |= . != null'
    etcd lease timetolive "$(cat lease)" --keys -w json | jq -c '[."granted-ttl", .keys]'
    read_collections
    redis 'PEXPIRETIME ttl'
    table DescribeTable '' '.Table | {KeySchema, AttributeDefinitions, TableStatus}'
    table DescribeTimeToLive '' .TimeToLiveDescription.AttributeName
    queue jobs ListQueueTags
    for name in jobs jobs.fifo; do
        queue $name GetQueueAttributes '"AttributeNames": ["All"]' \
            '.Attributes | with_entries(select(.key | test("^(ApproximateNumber|Created|Fifo|Redrive)")))'
    done
}

use_rows() {
    # The release has recorded both of these, so neither applies again.
    count_once
    queue jobs.fifo SendMessage '"MessageBody": "1", "MessageGroupId": "g"' '{MessageId, SequenceNumber}'
    for name in jobs jobs.fifo; do
        queue $name DeleteMessage "\"ReceiptHandle\": $(cat $name.receipt)"
        queue $name ReceiveMessage '"MaxNumberOfMessages": 10, "MessageAttributeNames": ["All"]' \
            '.Messages[] | {MessageId, Body, MessageAttributes}'
        queue $name GetQueueAttributes '"AttributeNames": ["ApproximateNumberOfMessagesNotVisible"]'
    done
    write_rows 3 >/dev/null
    table DeleteItem '"Key": {"p": {"S": "é"}, "s": {"N": "-1.5"}}'
    redis "HDEL hash300 $(printf '%03000d' 1)" "SREM set300 $(printf '%03000d' 1)" "ZREM zset300 $(printf '%03000d' 1)"
    etcd lease revoke "$(cat lease)"
    etcd get '' --prefix -w json | jq -c '.kvs[] | {key, value, version}'
    read_collections
}
