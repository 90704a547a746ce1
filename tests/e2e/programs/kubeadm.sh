#!/usr/bin/env bash
# Follows "Move Kubernetes to Drover" in docs/using/etcd.md, whose code blocks it runs as they are written. Then rolls a
# Deployment out while a range moves, and while a node is killed.
#
# kubeadm writes the certificates and the manifests. This script stands in for the kubelets: it runs the manifests'
# commands, and reports scheduled pods as ready. Each of Drover's nodes has a loopback address in place of 0.0.0.0.
#
#   confine.sh kubeadm.sh DROVER
set -Eeuo pipefail
# shellcheck source=tests/e2e/programs/manual.sh
source "$(dirname "$0")/manual.sh"
MANIFESTS=/etc/kubernetes/manifests
REPLICAS=6
export KUBECONFIG=/etc/kubernetes/super-admin.conf

#   start_node NUMBER [FLAG...]
start_node() {
    start "db$1" "$DROVER" server --certs-dir certs --data "db$1" --listen "127.0.1.$1:7400" --advertise "db$1:7400" \
        --join db1:7400,db2:7400,db3:7400 --etcd-listen "127.0.1.$1:2379" "${@:2}"
}

wait_nodes() {
    eventually curl -fsS --fail-early http://db{1,2,3}:2379/readyz
    eventually query '[.groups[] | [.replicas[].state] == ["active", "active", "active"]] | all' group list
}

#   query FILTER COMMAND...
query() {
    drover --certs-dir certs --endpoints db1:7400,db2:7400,db3:7400 --json "${@:2}" | jq -er "$1"
}

manifest_command() {
    sed -n '/^  - command:/,/^    [a-z]/ s/^    - //p' "$MANIFESTS/$1.yaml"
}

#   start_manifest NAME [FLAG...]
start_manifest() {
    local words
    mapfile -t words < <(manifest_command "$1")
    start "$1" "${words[@]}" "${@:2}"
}

# Writes kubeadm's configuration, with the section `etcd` from standard input. Without a version, kubeadm would look it up.
configure() {
    cat >kubeadm.yaml <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 192.0.2.1}
nodeRegistration: {criSocket: "unix:///run/absent.sock"}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $(kubeadm version --output short | grep -o '^v[0-9.]*')
encryptionAlgorithm: ECDSA-P256
$(cat)
END
}

phase() {
    kubeadm init phase "$@" --config kubeadm.yaml &>kubeadm.log
}

# Ignores only the checks of whether this machine can run containers. A dry run checks the same, but pulls no images.
preflight() {
    phase preflight --dry-run --ignore-preflight-errors \
        KubeletVersion,SystemVerification,NumCPU,Mem,FileContent--proc-sys-net-ipv4-ip_forward
}

start_drover() {
    printf '127.0.1.%s db%s\n' 1 1 2 2 3 3 >>/etc/hosts
    eval "$(block operating/tls.md '## Create certificates' sh)"
    start_node 1
    start_node 2
    start_node 3 --etcd-version 3.5.16
    eventually drover init --certs-dir certs --endpoints db1:7400
    wait_nodes
    eval "$(block using/etcd.md '2. Create a user' sh)"
    install -D -t /etc/kubernetes/pki/drover certs/{ca.crt,client.kubernetes.{crt,key}}
}

# As for a new cluster. The refusal shows that kubeadm asks every node.
check_preflight() {
    block using/etcd.md '5. Start the API servers' yaml | configure
    ! preflight || fail "kubeadm accepts etcd 3.5.16"
    grep 'ERROR ExternalEtcdVersion.*3\.5\.16' kubeadm.log
    stop db3
    start_node 3
    wait_nodes
    preflight || fail "$(<kubeadm.log)"
}

start_kubernetes_on_etcd() {
    # No kubelet would restart a process that lost its lease during the cut-over, or reports that its node is alive.
    local n election=(--leader-elect-lease-duration=11m --leader-elect-renew-deadline=10m)
    configure <<<"etcd: {local: {dataDir: $PWD/etcd, imageTag: $(etcd --version | sed -n '1s/.* //p')-0}}"
    phase certs all
    phase kubeconfig all
    phase etcd local
    phase control-plane all
    start_manifest etcd
    start_manifest kube-apiserver
    eventually kubectl get --raw /readyz
    start_manifest kube-controller-manager "${election[@]}" --node-monitor-grace-period=1h --flex-volume-plugin-dir=plugins
    start_manifest kube-scheduler "${election[@]}"
    for n in 1 2; do
        kubectl create --validate=false -f - <<END
apiVersion: v1
kind: Node
metadata: {name: node-$n}
status: {capacity: {cpu: 4, memory: 8Gi, pods: 110}, conditions: [{type: Ready, status: "True"}]}
END
    done
    kubectl create deployment web --image web:1 --replicas "$REPLICAS" --dry-run=client -o json |
        jq '.spec.template.spec.terminationGracePeriodSeconds = 0 | .spec.strategy.rollingUpdate = {maxSurge: 1, maxUnavailable: 0}' |
        kubectl create --validate=false -f -
    eventually is_rolled_out web:1
}

# Reports the scheduled pods as ready. Succeeds if at least this many with the image were ready before.
#   run_pods IMAGE COUNT
run_pods() {
    kubectl get pods -o json >pods.json || return
    jq -r '.items[] | select(.spec.nodeName and .status.phase == "Pending").metadata.name' pods.json |
        xargs -r kubectl patch pod --subresource status -p '{"status":{"phase":"Running","conditions":[{"type":"Ready","status":"True"}]}}'
    jq -e "[.items[] | select(.status.phase == \"Running\" and .spec.containers[0].image == \"$1\")] | length >= $2" pods.json
}

is_rolled_out() {
    run_pods "$1" "$REPLICAS" && jq -e ".items | length == $REPLICAS" pods.json &&
        kubectl rollout status deployment/web --watch=false | grep successfully
}

cut_over() {
    local import
    kubectl get deployments,pods -o json >before.json
    mkfifo keyboard
    exec 3<>keyboard
    # The import asks only at a terminal.
    script -qefc "$(block using/etcd.md '3. [Import]' sh)" /dev/null <&3 &>import.log &
    import=$!
    eventually grep following import.log
    rm "$MANIFESTS/kube-apiserver.yaml"
    stop kube-apiserver
    echo yes >&3
    eventually grep imported import.log
    wait "$import"

    block using/etcd.md '5. Start the API servers' yaml | configure
    phase control-plane apiserver
    diff <(block using/etcd.md '5. Start the API servers' text | sort) <(manifest_command kube-apiserver | grep ^--etcd | sort)
    start_manifest kube-apiserver
    eventually kubectl get --raw /readyz
    stop etcd
    kubectl get deployments,pods -o json | diff before.json -
}

# Starts a rolling update, and returns when a third of it is done.
begin_update() {
    eventually kubectl set image deployment/web "web=$1"
    eventually run_pods "$1" $((REPLICAS / 3))
}

pods_route() {
    query ".route.$1" --keyspace etcd route show /registry/pods/default/
}

update_during_a_move() {
    local group move
    group="$(query .group group create)"
    wait_nodes
    begin_update web:2
    drover --keyspace etcd route move "$(pods_route route)" --from /registry/leases/ --to-group "$group" --max-pause 10s --wait &>move.log &
    move=$!
    eventually run_pods web:2 $((REPLICAS - 2))
    wait "$move"
    [[ "$(pods_route group)" == "$group" ]]
    eventually is_rolled_out web:2
}

update_during_a_kill() {
    local leader name
    begin_update web:3
    leader="$(query ".groups[] | select(.group == $(pods_route group)).leader" group list)"
    name="$(query ".nodes[] | select(.node == $leader).grpc | rtrimstr(\":7400\")" node list)"
    eventually drover group transfer-leader 1 --to "$leader"
    stop "$name"
    eventually is_rolled_out web:3
    start_node "${name#db}"
    wait_nodes
}

has_renewed_leases() {
    kubectl -n kube-system get leases kube-{controller-manager,scheduler} -o json |
        jq -e --arg since "$1" 'all(.items[].spec; .renewTime > $since and .leaseTransitions == 0)'
}

has_no_pods() {
    kubectl get replicasets,pods -o json | jq -e '.items == []'
}

check_controllers() {
    eventually has_renewed_leases "$(date -u +%FT%T)"
    eventually kubectl delete deployment web --ignore-not-found
    eventually has_no_pods
}

steps start_drover check_preflight start_kubernetes_on_etcd cut_over update_during_a_move update_during_a_kill check_controllers
