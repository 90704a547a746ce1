#!/usr/bin/env bash
# Follows docs/operating/kubernetes.md on a real control plane. This script only reports the pods as ready; helm-pods.sh and
# install/kubernetes.rs run their commands.
#
#   confine.sh helm.sh DROVER
set -Eeuo pipefail
# shellcheck source=tests/e2e/programs/manual.sh
source "$(dirname "$0")/manual.sh"
# shellcheck source=tests/e2e/programs/control-plane.sh
source "$(dirname "$0")/control-plane.sh"
PAGE=operating/kubernetes.md

# Stands in for an operator's definition, and accepts any fields.
#   definition GROUP KIND
definition() {
    cat <<END
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: ${2,,}s.$1}
spec:
  group: $1
  scope: Namespaced
  names: {kind: $2, plural: ${2,,}s}
  versions:
    - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
END
}

create_surroundings() {
    {
        machines
        volumes "" plain-{1..15}
        volumes fast fast-{1..9}
        definition cert-manager.io Certificate
        definition monitoring.coreos.com PodMonitor
        definition monitoring.coreos.com PrometheusRule
    } | kubectl create -f - >/dev/null
    kubectl create namespace old
    kubectl create namespace platform
    kubectl create priorityclass databases --value 1000
    kubectl label namespace default old platform pod-security.kubernetes.io/enforce=restricted
}

# Waits until the pods are scheduled, and reports them as ready.
run_pods() {
    local pod
    for pod; do
        eventually holds .spec.nodeName pod "$pod"
        kubectl patch pod "$pod" --subresource status -p "status: {phase: Running, podIP: 192.0.2.1${pod##*-},
            podIPs: [{ip: 192.0.2.1${pod##*-}}], conditions: [{type: Ready, status: 'True'}]}"
    done
}

#   has_endpoints SERVICE PORT COUNT
has_endpoints() {
    holds "[.items[] | select(.ports[0].port == $2).endpoints[]? | select(.conditions.ready)] | length == $3" \
        endpointslices --selector "kubernetes.io/service-name=$1"
}

evict() {
    jq -n "{apiVersion: \"policy/v1\", kind: \"Eviction\", metadata: {name: \"$1\"}}" |
        kubectl create --raw "/api/v1/namespaces/default/pods/$1/eviction" -f -
}

install_as_in_the_manual() {
    eval "$(block $PAGE '## Install' sh)"
    block $PAGE '## Install' yaml >drover.yaml
    eval "$(block $PAGE 'Write ' sh | grep ^helm)"
    run_pods drover-{0..2}
    kubectl rollout status statefulset/drover --timeout 5m
    eventually has_endpoints drover-redis 6379 3
    refused NotFound kubectl get service drover-etcd

    # The first Job is unfinished, and cannot take the new image. Nothing here could run a hook.
    block $PAGE '## Monitoring' yaml >>drover.yaml
    helm upgrade drover deploy/helm --values drover.yaml --no-hooks --set image.tag=next,ports.etcd.enabled=true
    eventually holds '.items | length == 1' pods --selector app.kubernetes.io/name=drover-backup
    eventually holds '.items | length == 1' pods --selector job-name=drover-init-2
    kubectl get podmonitor/drover prometheusrule/drover
}

found_only_until_a_deadline() {
    local script
    script="$(kubectl get job drover-init-2 -o 'jsonpath={.spec.template.spec.containers[0].command[2]}')"
    script="${script//\/etc\/drover\//}"
    mkdir revisions
    sh -c "$script" echo founded | grep 'nothing was founded'
    touch revisions/own
    sh -c "$script" echo founded | grep -x founded
    sh -c "date() { echo $(date -d '25 hours' +%s); }; $script" echo founded | grep 'nothing was founded'
}

# Runs a Job's command with the Secrets that the kubelet would mount, and prints "founded" instead of running `drover init`.
run_job() {
    local pod secret path
    pod="$(kubectl get job "$1" -o json | jq .spec.template.spec)"
    rm -f revisions/*
    while read -r secret path; do
        ! kubectl get secret "$secret" &>/dev/null || touch "revisions/$path"
    done < <(jq -r '.volumes[] | select(.name == "revisions").projected.sources[].secret | "\(.name) \(.items[0].path)"' <<<"$pod")
    sh -c "$(jq -r '.containers[0].command[2] | gsub("/etc/drover/"; "")' <<<"$pod")" echo founded
}

found_again_only_after_an_uninstallation() {
    local release=(again deploy/helm --no-hooks --set storage.className=none)
    local has_no_job=(holds 'all(.items[].metadata; .deletionTimestamp or (.name | startswith("again-") | not))' jobs)
    helm upgrade --install "${release[@]}"
    run_job again-drover-init | grep -x founded
    helm uninstall again --keep-history
    helm upgrade --install "${release[@]}"
    run_job again-drover-init-2 | grep -x founded

    # The Job has succeeded, and its TTL has passed.
    kubectl delete job again-drover-init-2
    helm upgrade --install "${release[@]}"
    "${has_no_job[@]}"
    helm rollback again 2 --no-hooks
    run_job again-drover-init-2 | grep 'nothing was founded'
    # The rollback's Job is unfinished, but there is nothing to take over from it.
    helm upgrade "${release[@]}"
    "${has_no_job[@]}"
    kubectl label secret sh.helm.release.v1.again.v5 status=failed --overwrite
    helm template "${release[@]}" --dry-run=server >rendered.yaml
    refused 0 grep -c 'kind: Job' rendered.yaml

    # By name, the record of revision 10 sorts before that of 2.
    for _ in {6..10}; do
        helm upgrade "${release[@]}"
    done
    helm uninstall again --keep-history
    helm install --replace "${release[@]}"
    run_job again-drover-init-11 | grep -x founded
    helm uninstall again --keep-history
    helm rollback again 11 --no-hooks
    run_job again-drover-init-11 | grep 'nothing was founded'
    helm uninstall again
}

keep_the_nodes_off_a_shared_machine() {
    helm install small deploy/helm --set 'nodeSelector.kubernetes\.io/hostname=a6'
    eventually holds '[.items[] | .spec.nodeName // (.status.conditions[0].message | match("anti-affinity").string)] | sort ==
        ["a6", "anti-affinity", "anti-affinity"]' pods --selector app.kubernetes.io/name=small-drover
    helm uninstall small
}

# Volumes that bind on first use stay in the zones of these pods.
spread_the_recovery_pods() {
    local n pods=(pods --selector app.kubernetes.io/name=lost-drover-recovery)
    for n in 0 1 2; do
        kubectl create -f - <<<"{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data-lost-drover-$n},
            spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 50Gi}}}}"
    done
    helm install lost deploy/helm --set 'zones.spread=true,recovery.enabled=true,recovery.survivors={0,1,2}'
    eventually holds '[.items[].spec.nodeName[:1]] | sort == ["a", "b", "c"]' "${pods[@]}"
    helm uninstall lost
}

open_a_port_in_a_rollout() {
    eventually holds .metadata.deletionTimestamp pod drover-2
    kubectl delete pod drover-2 --force --wait=false
    eventually has_endpoints drover-redis 6379 2
    has_endpoints drover-etcd 2379 0
    run_pods drover-2
    eventually has_endpoints drover-etcd 2379 1
}

install_a_second_release() {
    helm install shop deploy/helm --values "$(dirname "$0")/helm-values.yaml"
    run_pods shop-drover-{0..5}
    holds "[.items[].metadata.labels[\"$ZONE\"]] | sort | add == \"aabbcc\"" pods --selector app.kubernetes.io/name=shop-drover
    eventually has_endpoints shop-drover-redis 6380 6
    eventually holds '.status | .expectedPods == 6 and .disruptionsAllowed == 1' poddisruptionbudget shop-drover
    evict shop-drover-0
    refused 'disruption budget' evict shop-drover-1
    helm uninstall shop
    holds '.metadata | (.deletionTimestamp or .ownerReferences) | not' persistentvolumeclaim data-shop-drover-0
}

revoke_as_in_the_manual() {
    drover cert revoke certs/client.root.crt --certs-dir certs
    eval "$(block $PAGE 'To [revoke' sh)"
    holds '.data | keys == ["ca.crl", "ca.crt"]' secret drover-trust
}

# Waits until the namespace's Pod Security level has admitted a node, a Job and a backup that run as this user.
admits_user() {
    eventually holds '.status.observedGeneration == .metadata.generation' statefulset drover
    kubectl delete pods --all --force --wait=false
    eventually holds "[.items[].spec | select(.securityContext.runAsUser == $1 and .priority == 1000).containers[0].name] |
        unique == [\"backup\", \"drover\", \"init\"]" pods
}

upgrade_from_the_released_chart() {
    local released values before list=(kubectl get 'statefulsets,services,deployments' -o custom-columns=:metadata.uid)
    released="$(dirname "$0")/../release-0.8"
    values=(--values "$released/helm-values.yaml" --set replicas=3)
    kubectl config set-context test --namespace platform
    helm install drover "$released/chart.tar.gz" "${values[@]}"
    before="$("${list[@]}")"
    helm upgrade drover deploy/helm "${values[@]}"
    helm rollback drover 1
    helm upgrade drover deploy/helm --reuse-values
    holds '.spec.template.spec | .securityContext.fsGroup == 10001 and (.volumes | tostring | contains("drover-root"))' statefulset drover
    helm upgrade drover deploy/helm --reuse-values --values "$(dirname "$0")/helm-platform.yaml" --set init.always=true
    admits_user 1000680000
    kubectl get networkpolicy/drover serviceaccount/drover
    helm upgrade drover deploy/helm --reuse-values --set podSecurityContext.runAsUser=
    admits_user null
    refused 'violates PodSecurity' kubectl run plain --image plain
    diff <("${list[@]}") - <<<"$before"
}

upgrade_from_the_released_manifest() {
    local list=(kubectl get 'statefulsets,services,poddisruptionbudgets' -o 'custom-columns=:metadata.name,:metadata.uid') before
    kubectl config set-context test --namespace old
    kubectl apply -f "$(dirname "$0")/../release-0.8/kubernetes.yaml"
    before="$("${list[@]}")"
    eval "$(block $PAGE '## Without Helm' sh)"
    diff <("${list[@]}") - <<<"$before"

    printf 'clusterId: "%032d"\n' 1 >>drover.yaml
    eval "$(block $PAGE 'To hand ' sh)"
    diff <("${list[@]}" | grep -vE 'redis|aws') - <<<"$before"
    holds '.spec.template.spec.containers[0] | any(.args[]; startswith("--redis-listen"))' statefulset drover
}

steps start_control_plane create_surroundings install_as_in_the_manual found_only_until_a_deadline open_a_port_in_a_rollout \
    found_again_only_after_an_uninstallation keep_the_nodes_off_a_shared_machine spread_the_recovery_pods install_a_second_release \
    revoke_as_in_the_manual upgrade_from_the_released_chart upgrade_from_the_released_manifest
