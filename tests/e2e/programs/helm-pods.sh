#!/usr/bin/env bash
# Follows the Kubernetes pages of the manual on a real control plane, whose pods kubelet.py runs as real nodes.
#
#   confine.sh helm-pods.sh DROVER RELEASED_DROVER
set -Eeuo pipefail
PROGRAMS="$(dirname "$0")"
# shellcheck source=tests/e2e/programs/manual.sh
source "$PROGRAMS/manual.sh"
# shellcheck source=tests/e2e/programs/control-plane.sh
source "$PROGRAMS/control-plane.sh"
RELEASED="$2"
IDENTITY="$DOCS/../crates/tools/backup/src/format/golden/identity"
PAGE=operating/kubernetes.md
RECOVERY=operating/kubernetes-recovery.md
NODES=(--selector app.kubernetes.io/name=drover)
BOUND=30
NAMESPACE=default

# The API server would pass `exec` to a kubelet.
kubectl() {
    if [[ $1 == exec ]]; then
        [[ $2 != -i ]] || shift
        local pod="$2"
        [[ $pod != deployment/* ]] || pod="$(kubectl get pods --selector "app.kubernetes.io/name=${pod#*/}" -o name)"
        python3 "$PROGRAMS/kubelet.py" "$NAMESPACE" "${pod#*/}" "${@:4}"
    else
        command kubectl "$@"
    fi
}

admin() {
    kubectl exec drover-0 -- drover --timeout 60s "$@"
}

prints() {
    "${@:2}" | grep -- "$1"
}

upgrade() {
    helm upgrade drover deploy/helm --values drover.yaml "$@"
}

is_replicated() {
    admin group list --json | jq -e '[.groups[] | [.replicas[] | select(.state == "active")] | length] | min == 3'
}

settle() {
    eventually holds '.status.observedGeneration == .metadata.generation and
        ([.spec.replicas, (.status | .replicas, .updatedReplicas, .readyReplicas)] | unique | length == 1)' statefulset drover
}

#   stopped POD FILTER
stopped() {
    eventually test -s "$NAMESPACE.$1.stop"
    jq -e ".exit == 0 and $2" "$NAMESPACE.$1.stop" || fail "$1: $(<"$NAMESPACE.$1.stop")"
    rm "$NAMESPACE.$1.stop"
}

start_kubelet() {
    start_control_plane garbagecollector,pvc-protection
    { machines && volumes "" plain-{1..29}; } | kubectl create -f - >/dev/null
    kubectl create namespace second
    kubectl label namespace default second pod-security.kubernetes.io/enforce=restricted
    mkdir -p images/{0.8.0,new} snapshots
    ln -s "$RELEASED" images/0.8.0/drover
    ln -s "$DROVER" images/new/drover
    start kubelet python3 "$PROGRAMS/kubelet.py"
}

upgrade_from_the_released_chart_and_image() {
    eval "$(block $PAGE '## Install' sh)"
    helm install drover "$PROGRAMS/../release-0.8/chart.tar.gz"
    settle
    eventually is_replicated
    admin put kept 1
    helm upgrade drover deploy/helm --reuse-values --set image.tag=0.8.0
    prints 'Checking drover-2' cat default.drover-can-stop-*.log
    settle

    rm default.drover-can-stop-*.log
    printf '%s\n' 'image: {tag: new}' "canStop: {waitSeconds: $BOUND}" >drover.yaml
    upgrade
    prints 'Checking drover-2' cat default.drover-can-stop-*.log
    settle
    rm ./*.stop
    admin status --json | jq -r '"clusterId: \(.cluster_id | tojson)"' >>drover.yaml
}

repair_a_rollout_while_a_pod_waits() {
    upgrade --set settings.raft.read_mode=mistake
    stopped drover-2 '.preStop == 0'
    eventually holds '.status.containerStatuses[0].restartCount > 0' pod drover-2
    refused 'pre-upgrade hooks failed' upgrade
    prints 'pass --no-hooks' cat default.drover-can-stop-*.log
    holds '.spec | tostring | contains("mistake")' statefulset drover

    kubectl delete pod drover-0 --wait=false
    sleep 3
    admin put waiting 1
    eval "$(block $PAGE 'To skip the hook' sh)"
    # The controller may be replacing it already.
    kubectl delete pod drover-2 --ignore-not-found
    stopped drover-0 '.preStop == 0 and .waited > 3'
    settle
}

delete_all_pods() {
    rm -f ./*.stop
    kubectl delete pods "${NODES[@]}" --timeout 2m
    for n in 0 1 2; do
        stopped "drover-$n" ".waited < $BOUND + 10"
    done
    settle

    # One pod cannot return, so the others wait in vain.
    kubectl cordon --selector pool=data
    kubectl delete pod drover-0
    kubectl delete pods "${NODES[@]}" --timeout 2m
    for n in 1 2; do
        stopped "drover-$n" ".preStop == 1 and .waited >= $BOUND and .waited < $BOUND + 10"
    done
    # No pod is ready, so there is no hook.
    eventually holds '.status.readyReplicas | not' statefulset drover
    upgrade
    kubectl uncordon --selector pool=data
    settle
    prints 1 admin get waiting
}

# The others could not spare this node, but it serves nobody while it hangs.
stop_a_hung_node_at_once() {
    local pid
    pid="$(<"volumes/$(kubectl get pvc data-drover-1 -o 'jsonpath={.metadata.uid}')/LOCK")"
    kubectl cordon --selector pool=data
    kubectl delete pod drover-0
    rm -f ./*.stop
    kill -STOP "$pid"
    kubectl delete pod drover-1 --wait=false
    # The kubelet sends SIGTERM after the hook, and it stays pending.
    eventually grep -q '^ShdPnd:.*4000$' "/proc/$pid/status"
    kill -CONT "$pid"
    stopped drover-1 ".preStop == 0 and .waited < $BOUND / 2"
    kubectl uncordon --selector pool=data
    settle
}

node_id() {
    admin node list --json | jq -e ".nodes[] | select(.grpc | startswith(\"drover-$1.\")).node"
}

shrink_only_after_removing_the_nodes() {
    upgrade --set replicas=5
    settle
    admin group create --nodes "$(node_id 0),$(node_id 3),$(node_id 4)"
    eventually is_replicated
    refused 'pre-upgrade hooks failed' upgrade
    prints 'Checking drover-0 drover-3 drover-4' cat default.drover-can-stop-*.log
    holds '.spec.replicas == 5' statefulset drover
    for n in 4 3; do
        admin node decommission "$(node_id $n)"
    done
    upgrade
    settle
    kubectl delete pvc data-drover-{3,4}
    # After a recovery, the planner would not copy this pinned group.
    admin group remove 3
}

back_up_to_a_server_with_a_private_ca() {
    drover cert ca --certs-dir company
    drover cert node 127.0.0.1 db.corp.example --certs-dir company
    mkdir -p minio/{backups,.certs}
    cp company/node.crt minio/.certs/public.crt
    cp company/node.key minio/.certs/private.key
    MINIO_ROOT_USER=dummy-key MINIO_ROOT_PASSWORD=dummy-secret MINIO_UPDATE=off MINIO_BROWSER=off MINIO_CI_CD=on \
        start minio minio server --address 127.0.0.1:9000 --certs-dir minio/.certs minio
    for namespace in default second; do
        kubectl --namespace $namespace create secret generic s3-ca --from-file=company/ca.crt
        kubectl --namespace $namespace create secret generic backup-s3 --from-literal=AWS_{ENDPOINT_URL=https://127.0.0.1:9000,\
ACCESS_KEY_ID=dummy-key,SECRET_ACCESS_KEY=dummy-secret,EC2_METADATA_DISABLED=true}
    done
    eval "$(block $PAGE '## Monitoring' sh)"
    admin user grant backup admin
    block $PAGE '## Monitoring' yaml | sed -n '/^backup/,$p' >backup.yaml
    block $PAGE 'For an S3 server' yaml >ca.yaml
    set -- --values backup.yaml --set "backup.recipients={$(grep -o 'age1.*' "$IDENTITY")}" \
        --set 'backup.every=5s,backup.extraArgs={--with-tokens}'
    upgrade "$@"
    eventually prints 'CA certificate in AWS_CA_BUNDLE' sh -c 'cat default.drover-backup-*.log'
    upgrade "$@" --values ca.yaml
    eventually prints drover admin backup status
}

# The standby has one node, which neither the hook nor preStop may hold up.
follow_and_promote_on_one_node() {
    local standby=(drover deploy/helm --values standby.yaml --values ca.yaml --skip-schema-validation --set 'image.tag=new,replicas=1')
    NAMESPACE=second
    kubectl config set-context test --namespace second
    mkdir second && (cd second && eval "$(block $PAGE '## Install' sh | sed s/^ns=default/ns=second/)")
    kubectl create secret generic backup-identity --from-file="$IDENTITY"
    block $PAGE '## A standby' yaml >standby.yaml
    sed -i s/^backup:/standby:/ ca.yaml
    helm install "${standby[@]}"
    settle
    eventually prints 1 admin get kept
    eval "$(block $PAGE 'To promote' sh)"
    eventually prints 'is promoted' sh -c 'cat second.drover-standby-*.log'
    admin put promoted 1
    local follower=(pods --selector app.kubernetes.io/name=drover-standby) restarts
    restarts="$(holds '.items[0].status.containerStatuses[0].restartCount' "${follower[@]}")"

    kubectl create secret tls company-tls --cert company/node.crt --key company/node.key
    block $PAGE 'For clients that trust' yaml >public.yaml
    helm upgrade "${standby[@]}" --values public.yaml
    stopped drover-0 '.waited < 20'
    settle
    set -- curl -fsS --cacert company/ca.crt --connect-to ::drover-0.drover.second.svc: https://db.corp.example:7401/healthz
    "$@"
    refused 'protocol version' "$@" --tls-max 1.2
    holds ".items[0].status | .containerStatuses[0].restartCount == $restarts and .conditions[0].status == \"True\"" "${follower[@]}"
    helm uninstall drover
    eventually holds '.items == []' pods
    NAMESPACE=default
    kubectl config set-context test --namespace default
    stop minio
}

#   recover START_OF_THE_CASE
recover() {
    local step
    for step in '1. ' "   **$1" '3. ' '4. ' '5. '; do
        eval "$(block $RECOVERY "$step" sh)"
    done
    eventually is_replicated
    eventually prints '^healthy' admin health
    prints "$(jq -r .new_cluster plan.json)" admin status
    prints 1 admin get kept
}

recover_from_a_lost_majority() {
    recover 'After a lost majority'
}

recover_from_snapshots() {
    local n volume
    for n in 0 1 2; do
        admin put "before-$n" 1
        volume="volumes/$(kubectl get pvc "data-drover-$n" -o 'jsonpath={.metadata.uid}')"
        # A snapshot is of one instant.
        kill -STOP "$(<"$volume/LOCK")"
        cp -a "$volume" "snapshots/nightly-$n"
        kill -CONT "$(<"$volume/LOCK")"
        sleep 4
    done
    admin put after 1
    recover 'To return to snapshots'
    prints 1 admin get before-1
    refused 'has no value' admin get after
}

found_no_cluster_after_all_volumes_are_lost() {
    sed -i '/^clusterId:/d' drover.yaml
    upgrade --set recovery.enabled=true
    kubectl wait --for=delete pods "${NODES[@]}" --timeout 5m
    kubectl delete pvc data-drover-{0..2}
    upgrade
    holds '.items == []' jobs
    eventually holds '[.items[].status.phase] == ["Running", "Running", "Running"]' pods "${NODES[@]}"
    prints '^founded' eval "$(block $PAGE 'The first time' sh) --timeout 2m"
    settle
}

found_no_cluster_in_a_rollback() {
    local release=(drover deploy/helm --set image.tag=new)
    NAMESPACE=second
    kubectl config set-context test --namespace second
    kubectl delete pvc --all
    helm install "${release[@]}"
    settle
    kubectl wait --for=condition=Complete job/drover-init --timeout 5m
    helm upgrade "${release[@]}" --set recovery.enabled=true
    kubectl wait --for=delete pods "${NODES[@]}" --timeout 5m
    kubectl delete pvc --all
    helm rollback drover 1 --no-hooks
    eventually prints 'nothing was founded' sh -c 'cat second.drover-init-*.log'
    eventually holds '[.items[].status.phase] == ["Running", "Running", "Running"]' pods "${NODES[@]}"
    prints '^founded' admin init
    helm uninstall drover
    NAMESPACE=default
    kubectl config set-context test --namespace default
}

uninstall() {
    rm -f ./*.stop
    helm uninstall drover
    for n in 0 1 2; do
        stopped "drover-$n" ".waited < $BOUND + 10"
    done
}

steps start_kubelet upgrade_from_the_released_chart_and_image repair_a_rollout_while_a_pod_waits delete_all_pods \
    stop_a_hung_node_at_once shrink_only_after_removing_the_nodes back_up_to_a_server_with_a_private_ca follow_and_promote_on_one_node \
    recover_from_a_lost_majority recover_from_snapshots found_no_cluster_after_all_volumes_are_lost \
    found_no_cluster_in_a_rollback uninstall
