#!/usr/bin/env bash
# Follows docs/operating/standby.md, whose code blocks it runs: a planned switch, the way back and a disaster, with TLS, users,
# an encrypted bucket and the shipped alerts. The site db has three nodes, and the site dr has one.
#
#   confine.sh standby.sh DROVER CLIENTS...
#
# CLIENTS is the command of tests/e2e/tests/e2e/install/standby_clients.rs, which reaches the sites through HAProxy.
set -Eeuo pipefail
# shellcheck source=tests/e2e/programs/manual.sh
source "$(dirname "$0")/manual.sh"
CLIENTS=("${@:2}")
PAGE=operating/standby.md
declare -A NODES=([db]='db1 db2 db3' [dr]=dr1) CERTS=([db]=certs [dr]=standby-certs) IDS
# Each promoted cluster gets a new repository.
SOURCE=db STANDBY=dr REPOSITORY=prod
export DROVER_CERTS_DIR=certs AWS_ENDPOINT_URL=http://127.0.0.1:9000 AWS_ALLOW_HTTP=true AWS_REGION=us-east-1 \
    AWS_ACCESS_KEY_ID=dummy-key AWS_SECRET_ACCESS_KEY=dummy-secret AWS_EC2_METADATA_DISABLED=true

# Runs a command in the shell that the page describes for a site.
#   at SITE COMMAND...
at() {
    local -x DROVER_ENDPOINTS DROVER_EXPECT_CLUSTER
    eval "$(block $PAGE '## Set it up' sh | sed -E "s/dr1:[^ ]*/$(endpoints "$1")/; s/[0-9a-f]{32}/${IDS[$1]}/")"
    "${@:2}"
}

endpoints() {
    echo "${NODES[$1]// /:7400,}:7400"
}

# Prints the commands after a line of the page, with more frequent backups.
commands() {
    block $PAGE "$1" sh | sed "s|backups/prod|backups/$REPOSITORY|; s/--every 1m/--every 5s/"
}

run() {
    bash -ec "$(commands "$1")"
}

found() {
    local node address
    for node in ${NODES[$1]}; do
        address="$(awk -v node="$node" '$2 == node { print $1 }' /etc/hosts)"
        rm -rf "$node"
        start "$node" "$DROVER" server --data "$node" --certs-dir "${CERTS[$1]}" --listen "$address:7400" --advertise "$node:7400" \
            --join "$(endpoints "$1")" --etcd-listen "$address:2379" --etcd-advertise "$node:2379" \
            --redis-listen "$address:6379" --redis-advertise "$node:6379"
    done
    eventually drover init --endpoints "$(endpoints "$1")"
    IDS[$1]="$(grep -oE '[0-9a-f]{32}' out)"
    eventually at "$1" drover keyspace status etcd
    eventually at "$1" drover keyspace status redis
}

stop_nodes() {
    local node
    for node in ${NODES[$1]}; do
        stop "$node"
    done
}

# Waits until a program has exited, which it must do with 0.
succeeds() {
    local pid="${PIDS[$1]}"
    unset "PIDS[$1]"
    wait "$pid"
}

start_schedule() {
    at "$SOURCE" start schedule bash -c "exec $(commands '3. On the source, run')"
    eventually at "$SOURCE" drover backup show "s3://backups/$REPOSITORY"
}

move_the_load_balancer() {
    [[ ! -v PIDS[haproxy] ]] || stop haproxy
    {
        block operating/load-balancer.md '## HAProxy' haproxy | sed '/^listen aws/,$d'
        printf 'listen native\n    bind :7400\n    option httpchk GET /readyz/traffic\n'
        printf '    server %s %s:7400\n' db1 db1 db2 db2 db3 db3
    } | sed 's/bind :/bind db.example:/; s/maxconn .*/maxconn 200/' >haproxy.cfg
    [[ $SOURCE == db ]] || sed -i 's/db1/dr1/g; /db[23]/d' haproxy.cfg
    start haproxy haproxy -db -f haproxy.cfg
    eventually at "$SOURCE" drover user whoami --endpoints db.example:7400
}

# Tells the clients their phase.
enter() {
    printf %s "$1" >phase.new
    mv phase.new phase
}

clients_pass() {
    local port
    enter "$1"
    for port in native etcd redis; do
        eventually grep "$port passed $1 " clients.log
    done
}

# Gives Prometheus the shipped rules, and a job for each site.
start_prometheus() {
    local site
    [[ ! -v PIDS[prometheus] ]] || stop prometheus
    rm -rf prometheus
    block operating/monitoring.md '## Alerts' yaml |
        sed "s|/usr/share/drover|$DOCS/../deploy/monitoring|; s|/etc/prometheus/drover-ca|certs/ca|; s|/etc/prometheus/||; s/15s/2s/" >scrape.yml
    {
        echo 'global: {evaluation_interval: 1s}'
        head -n 2 scrape.yml
        for site in db dr; do
            sed "1,2d; s/job_name: drover/&-$site/; s/targets: .*/targets: [$(endpoints $site | sed 's/7400/7401/g; s/[^,]*/"&"/g')]/" scrape.yml
        done
    } >prometheus.yml
    start prometheus prometheus --config.file=prometheus.yml --storage.tsdb.path=prometheus --web.listen-address=127.0.0.1:9090
}

# Succeeds if a query has a result. Otherwise it prints the alerts.
finds() {
    promtool query instant -o json http://127.0.0.1:9090 "$1" | jq -e 'length > 0' ||
        ! promtool query instant http://127.0.0.1:9090 ALERTS
}

# Waits until no alert is even pending for a site that has exported the metric for a while. A busy machine may raise some.
#   is_quiet SITE METRIC
is_quiet() {
    local job="job='drover-$1'"
    eventually finds "count_over_time($2{${job}}[1m]) > 2 unless on () ALERTS{$job, alertname!~'DroverDisk.*|DroverPortSlow'}"
}

# Succeeds once the standby has a backup from this Unix time or later.
has_applied() {
    at "$STANDBY" drover standby status --json | jq -e ".standby.backup_time | tonumber > $1 * 1000"
}

start_the_source() {
    printf '127.0.1.%s db%s\n' 1 1 2 2 3 3 9 .example >>/etc/hosts
    echo '127.0.2.1 dr1' >>/etc/hosts
    mkdir -p minio/backups
    MINIO_ROOT_USER=dummy-key MINIO_ROOT_PASSWORD=dummy-secret MINIO_UPDATE=off MINIO_BROWSER=off MINIO_CI_CD=on \
        start minio minio server --address 127.0.0.1:9000 minio
    cp "$DOCS/../crates/tools/backup/src/format/golden/identity" backup.key
    grep -o 'age1.*' backup.key >backup.pub
    eval "$(block operating/tls.md '## Create certificates' sh | sed 's/ db3 / db3 db.example /')"
    run '## Certificates'
    found db

    at db bash -ec "$(block operating/security.md '# Users' sh | head -n 4)"
    at db bash -ec "$(block using/etcd.md '2. Create a user' sh)"
    at db bash -ec "$(block using/redis.md '3. Create a user' sh)" | tail -n 1 >worker.token
    at db drover user create prometheus --role monitor
    at db drover token create prometheus >drover-token
    at db run '2. On the source, create'
    eventually curl -fsS http://127.0.0.1:9000/minio/health/cluster
    start_schedule
    move_the_load_balancer
    enter start
    TEST_IS_CLIENTS=1 start clients "${CLIENTS[@]}"
    clients_pass start
}

add_a_standby() {
    local unit="$DOCS/../deploy/systemd/drover-standby"
    found "$STANDBY"
    if [[ $STANDBY == dr ]]; then
        at dr start follower bash -c "exec $(commands '4. On the standby')"
    else
        # The same, as the packaged unit starts it.
        { sed -n "s|/etc/drover/standby/||; s|backups/prod|backups/$REPOSITORY|; s/^#ARGS/ARGS/p" "$unit.default"
            sed -n 's|^ExecStart=/usr/bin/|exec |p' "$unit.service"; } >unit.sh
        at db start follower sh -e unit.sh
    fi
    start_prometheus
    eventually has_applied 0
    at "$STANDBY" refused standby drover put orders/1 paid
    is_quiet "$STANDBY" drover_standby_lag_seconds
}

promote() {
    local old="$SOURCE"
    at "$STANDBY" run '1. On the standby, promote'
    succeeds follower
    SOURCE="$STANDBY" STANDBY="$old" REPOSITORY+=-new
    move_the_load_balancer
    start_schedule
    clients_pass "$1"
    is_quiet "$SOURCE" drover_backup_last_success_timestamp_seconds
    eventually finds "ALERTS{job='drover-$old', alertname='DroverNoNodes'}"
}

switch() {
    kill "${PIDS[schedule]}"
    succeeds schedule
    at "$SOURCE" run '2. On the source, stop the writes'
    at "$SOURCE" refused FAILED_PRECONDITION drover put orders/1 paid
    at "$SOURCE" refused FAILED_PRECONDITION drover get orders/1
    stop_nodes "$SOURCE"
    promote "switched-to-$STANDBY"
}

lose_the_site() {
    clients_pass backed-up
    eventually has_applied "$((EPOCHSECONDS + 2))"
    stop schedule
    clients_pass after-the-last-backup
    enter disaster
    stop_nodes "$SOURCE"
    promote disaster
}

steps start_the_source add_a_standby switch add_a_standby switch add_a_standby lose_the_site
cat clients.log
