#!/usr/bin/env bash
# Tries the AWS CLI on empty keyspaces, and writes files into the current directory.
#
#   AWS_ENDPOINT_URL=URL [AWS_CA_BUNDLE=FILE AWS_SESSION_TOKEN=TOKEN] awscli.sh AWS
set -euo pipefail
# Some versions ignore the variable.
AWS=("$1" --endpoint-url "${AWS_ENDPOINT_URL:?}" --output text)

fail() {
    echo "line ${BASH_LINENO[-3]}: $*" >&2
    exit 1
}

#   prints WORDS ARGUMENT...
prints() {
    "${AWS[@]}" "${@:2}" >out || fail "aws ${*:2} failed"
    [[ "$(xargs <out)" == "$1" ]] || fail "aws ${*:2} printed '$(<out)' instead of '$1'"
}

#   refuses PART-OF-THE-ERROR ARGUMENT...
refuses() {
    ! "${AWS[@]}" "${@:2}" >out 2>&1 || fail "aws ${*:2} succeeded: $(<out)"
    [[ "$(<out)" == *"$1"* ]] || fail "aws ${*:2} printed '$(<out)' instead of '$1'"
}

key() {
    echo "{\"customer\": {\"S\": \"ann\"}, \"id\": {\"N\": \"$1\"}}"
}

tables() {
    local table=(--table-name orders)
    prints orders dynamodb create-table "${table[@]}" --billing-mode PAY_PER_REQUEST --query TableDescription.TableName \
        --attribute-definitions AttributeName=customer,AttributeType=S AttributeName=id,AttributeType=N \
        --key-schema AttributeName=customer,KeyType=HASH AttributeName=id,KeyType=RANGE
    prints "" dynamodb wait table-exists "${table[@]}"
    prints orders dynamodb list-tables --query TableNames
    prints "" dynamodb put-item "${table[@]}" --item "$(key 10)"
    refuses "(ConditionalCheckFailedException)" dynamodb put-item "${table[@]}" --item "$(key 10.0)" \
        --condition-expression "attribute_not_exists(id)"
    prints 2.5 dynamodb update-item "${table[@]}" --key "$(key 9)" --update-expression "ADD price :price" \
        --expression-attribute-values '{":price": {"N": "2.50"}}' --return-values ALL_NEW --query Attributes.price.N
    prints "" dynamodb transact-write-items --transact-items "[{\"Put\": {\"TableName\": \"orders\", \"Item\": $(key -1)}}]"
    prints "-1 9 10" dynamodb query "${table[@]}" --key-condition-expression "customer = :name" \
        --expression-attribute-values '{":name": {"S": "ann"}}' --page-size 2 --query 'Items[].id.N'
    refuses "support" dynamodb execute-statement --statement "SELECT * FROM orders"
    prints orders dynamodb delete-table "${table[@]}" --query TableDescription.TableName
    prints "" dynamodb wait table-not-exists "${table[@]}"
}

queues() {
    local url="$AWS_ENDPOINT_URL/123456789012/jobs.fifo" receipt
    prints "$url" sqs create-queue --queue-name jobs.fifo \
        --attributes FifoQueue=true,ContentBasedDeduplication=true,VisibilityTimeout=600
    prints "first second" sqs send-message-batch --queue-url "$url" --query 'Successful[].Id' \
        --entries Id=first,MessageBody=resize,MessageGroupId=a Id=second,MessageBody=upload,MessageGroupId=a
    receipt="$("${AWS[@]}" sqs receive-message --queue-url "$url" --query 'Messages[0].ReceiptHandle')"
    prints "" sqs receive-message --queue-url "$url" --wait-time-seconds 1
    prints "" sqs delete-message --queue-url "$url" --receipt-handle="$receipt"
    prints upload sqs receive-message --queue-url "$url" --wait-time-seconds 20 --query 'Messages[].Body'
    prints "" sqs delete-queue --queue-url "$url"
    refuses "NonExistentQueue)" sqs get-queue-url --queue-name jobs.fifo
}

tables
queues
[[ -z "${AWS_SESSION_TOKEN:-}" ]] || AWS_SESSION_TOKEN="" refuses AWS_SESSION_TOKEN dynamodb list-tables
