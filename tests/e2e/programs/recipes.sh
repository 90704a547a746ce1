#!/usr/bin/env bash
# Connects each port's clients as the manual says, with TLS and authentication, through the HAProxy of
# docs/operating/load-balancer.md. It runs the pages' code blocks. Every host has a loopback address in place of 0.0.0.0.
#
#   confine.sh recipes.sh DROVER AWS_PYTHON REDIS_PYTHON TOFU
set -Eeuo pipefail
# shellcheck source=tests/e2e/programs/manual.sh
source "$(dirname "$0")/manual.sh"
AWS_PYTHON="$2" REDIS_PYTHON="$3" TOFU="$4"
declare -A PORTS=([etcd]=2379 [redis]=6379 [aws]=8000 [s3]=9000)
ETCDCTL=(etcdctl --endpoints https://db.example:2379 --cacert ca.crt --dial-timeout 60s --command-timeout 60s)
KUBERNETES=(--cert certs/client.kubernetes.crt --key certs/client.kubernetes.key)
REDIS_CLI=(redis-cli -e --no-auth-warning --cacert ca.crt -u)
AWS=("$AWS_PYTHON" -m awscli --endpoint-url https://db.example:8000 --region us-east-1 --output text)
export DROVER_CERTS_DIR=certs DROVER_ENDPOINTS=db1:7400 AWS_EC2_METADATA_DISABLED=true

#   start_node NUMBER PORT...
start_node() {
    local port flags=()
    for port in "${@:2}"; do
        flags+=("--$port-listen=127.0.1.$1:${PORTS[$port]}" "--$port-advertise=db$1:${PORTS[$port]}")
    done
    start "db$1" "$DROVER" server --data "db$1" --listen "127.0.1.$1:7400" --advertise "db$1:7400" \
        --join db1:7400,db2:7400,db3:7400 "${flags[@]}"
}

# Succeeds if exactly these servers are down, and all others have passed their probe.
are_down() {
    curl -fsS 'http://127.0.0.1:8404/;csv' | grep ',db[0-9],' >servers.csv || return
    diff <(grep -v ',UP,.*L7OK' servers.csv | cut -d, -f1,2,18 | xargs) <(echo "${@/%/,DOWN}")
}

is_replicated() {
    drover --json group list | jq -e 'all(.groups[]; [.replicas[].state] == ["active", "active", "active"])'
}

start_cluster() {
    local n
    printf '127.0.1.%s db%s\n' 1 1 2 2 3 3 9 .example >>/etc/hosts
    eval "$(block operating/tls.md '## Create certificates' sh | sed 's/ db3 / db3 db.example /')"
    cp certs/ca.crt .
    for n in 1 2 3; do
        start_node "$n" "${!PORTS[@]}"
    done
    eventually drover init
    eventually is_replicated
    # The limit on open files may be low here.
    block operating/load-balancer.md '## HAProxy' haproxy | sed 's/bind :/bind db.example:/; s/maxconn .*/maxconn 200/' >haproxy.cfg
    start haproxy haproxy -dW -f haproxy.cfg
    eventually are_down
}

# kubeadm.sh runs the rest of this recipe.
use_etcd() {
    local user
    eval "$(block using/etcd.md '2. Create a user' sh)"
    "${ETCDCTL[@]}" "${KUBERNETES[@]}" put greeting hello
    refused 'user name is empty' "${ETCDCTL[@]}" get greeting

    block using/etcd.md '### Users' sh | sed "s|^etcdctl|${ETCDCTL[*]} ${KUBERNETES[*]/kubernetes/root}|" | bash -e
    user="shop:$(drover token create shop)"
    "${ETCDCTL[@]}" --user "$user" put /shop/open yes
    refused 'permission denied' "${ETCDCTL[@]}" --user "$user" get greeting
    # Patroni's way.
    curl -fsS --cacert ca.crt https://db.example:2379/v3/auth/authenticate -d "{\"name\":\"shop\",\"password\":\"${user#*:}\"}" |
        jq -e 'has("token")'
    drover user delete shop
    drover role delete shop
}

use_redis() {
    local token
    token="$(block using/redis.md '3. Create a user' sh | bash -e | tail -n 1)"
    REDIS_URL="$(grep -o 'rediss://[a-z]*:TOKEN@HOST:[0-9]*' "$DOCS/using/redis.md" | sed "s/HOST/db.example/; s/TOKEN/$token/")"
    [[ "$("${REDIS_CLI[@]}" "$REDIS_URL" EVAL 'return redis.call("LPUSH", KEYS[1], "resize")' 1 jobs)" == 1 ]]
    refused NOAUTH "${REDIS_CLI[@]}" rediss://db.example:6379 LLEN jobs
    eventually "$REDIS_PYTHON" -c "TOKEN = '$token'
$(block using/redis-sentinel.md '# Redis' python)
assert redis.lrange('jobs', 0, -1) == [b'resize']"
}

# Prints a page's first example, with the connection of aws.md and a name that its user may use.
#   aws_example PAGE NAME
aws_example() {
    block using/aws.md '4. Give the client' python | grep '^ .*=' >arguments
    echo "key_id, secret = '$AWS_ACCESS_KEY_ID', '$AWS_SECRET_ACCESS_KEY'"
    block "using/$1" '# ' python | sed -e '/endpoint_url=/r arguments' -e "/endpoint_url=/,/aws_secret/d; s/\"$2\"/\"shop-$2\"/"
}

use_aws() {
    eval "$(block using/aws.md '3. Create a user' sh | bash -e | grep ^AWS_)"
    aws_example dynamodb.md accounts | "$AWS_PYTHON"
    [[ "$(aws_example sqs.md jobs | "$AWS_PYTHON")" == 'resize photo 7' ]]

    TOKEN="$(drover token create shop)" eval "$(block using/sqs.md '## Celery' sh)"
    [[ "$("${AWS[@]}" dynamodb scan --table-name shop-accounts --query 'sort(Items[].balance.N)')" == $'30\t70' ]]
    refused AccessDenied "${AWS[@]}" sqs create-queue --queue-name payroll
    refused UnrecognizedClient env -u AWS_SESSION_TOKEN "${AWS[@]}" dynamodb list-tables
}

use_celery() {
    block using/sqs.md '## Celery' python >shop.py
    printf '@app.task\ndef square(number):\n    return number * number\n' >>shop.py
    # The first read creates the table. Otherwise the worker would race to do so.
    "$AWS_PYTHON" -c 'import shop; shop.app.AsyncResult("unknown").state'
    start celery "$AWS_PYTHON" -m celery --app shop worker --pool solo
    "$AWS_PYTHON" -c 'import shop; assert shop.square.delay(7).get(timeout=120) == 49'
    stop celery
}

use_opentofu() {
    block using/terraform.md '# ' hcl | sed 's/= "jobs"/= "shop-tofu"/' >main.tf
    # The name under which the provider is installed.
    sed -n '/^terraform/,/^}/p' "$(dirname "$0")/aws/opentofu/provider.tf" >>main.tf
    "$TOFU" init -plugin-dir "${TOFU%/bin/*}/plugins" >tofu.log
    AWS_ENDPOINT_URL=https://db.example:8000 AWS_DEFAULT_REGION=us-east-1 "$TOFU" apply -auto-approve >tofu.log
    "${AWS[@]}" sqs get-queue-url --queue-name shop-tofu | grep ^https://db.example:8000/
}

# These clients do not reconnect, so they fail if HAProxy closes a silent connection.
outlast_the_timeouts() {
    local pop
    "${REDIS_CLI[@]}" "$REDIS_URL" BLPOP later 0 &>pop.log &
    pop=$!
    start watch curl -sSN --cacert ca.crt "${KUBERNETES[@]}" https://db.example:2379/v3/watch \
        -d "{\"create_request\":{\"key\":\"$(printf later | base64)\"}}"
    eventually grep created watch.log
    [[ "$(grep -cE 'timeout (client|server) 10s' haproxy.cfg)" == 2 ]]
    AWS_MAX_ATTEMPTS=1 "${AWS[@]}" sqs receive-message --queue-url https://db.example:8000/123456789012/shop-jobs --wait-time-seconds 20
    "${REDIS_CLI[@]}" "$REDIS_URL" LPUSH later arrived
    "${ETCDCTL[@]}" "${KUBERNETES[@]}" put later arrived
    wait "$pop"
    grep arrived pop.log
    eventually grep "$(printf arrived | base64)" watch.log
    stop watch
}

restart_without_a_port() {
    local n
    stop db2
    eventually are_down {etcd,redis,aws,s3},db2
    start_node 2 etcd aws s3
    eventually curl -fsS http://db2:7401/readyz/traffic
    eventually are_down redis,db2
    for n in {1..6}; do
        [[ "$("${REDIS_CLI[@]}" "$REDIS_URL" INCR connections)" == "$n" ]]
    done
    stop db2
    start_node 2 redis
    eventually are_down {etcd,aws,s3},db2
}

steps start_cluster use_etcd use_redis use_aws use_celery use_opentofu outlast_the_timeouts restart_without_a_port
