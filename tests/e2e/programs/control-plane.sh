# A real Kubernetes control plane without a kubelet, whose data is in a Drover node. It needs manual.sh.
# shellcheck shell=bash

ZONE=topology.kubernetes.io/zone
export KUBECONFIG="$PWD/kubeconfig"
ln -s "$DOCS/../deploy" deploy

#   holds FILTER ARGUMENT_OF_GET...
holds() {
    kubectl get -o json "${@:2}" | jq -e "$1"
}

#   start_control_plane [MORE_CONTROLLERS]
start_control_plane() {
    local command common=(--kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port=0)
    for command in ca 'node localhost' 'client root'; do
        xargs drover --certs-dir kube cert <<<"$command"
    done
    kubectl config set-cluster test --server https://localhost:6443 --certificate-authority kube/ca.crt
    kubectl config set-credentials test --client-certificate kube/client.root.crt --client-key kube/client.root.key
    kubectl config set-context test --cluster test --user test
    kubectl config use-context test
    start drover "$DROVER" server --data node --etcd-listen 127.0.0.1:2379
    eventually curl -fsS http://127.0.0.1:2379/readyz
    start apiserver kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address 192.0.2.1 \
        --{tls-cert,service-account-key}-file=kube/node.crt --{tls-private,service-account-signing}-key-file=kube/node.key \
        --client-ca-file kube/ca.crt --service-account-issuer local --service-cluster-ip-range 10.0.0.0/24 \
        --feature-gates PodTopologyLabelsAdmission=true --disable-admission-plugins TaintNodesByCondition
    eventually kubectl get --raw /readyz
    start controllers kube-controller-manager "${common[@]}" --flex-volume-plugin-dir plugins \
        --controllers "deployment,disruption,endpointslice,job,persistentvolume-binder,replicaset,serviceaccount,statefulset${1:+,$1}"
    start scheduler kube-scheduler "${common[@]}"
}

# Most machines are in one zone, so separate machines alone do not spread the pods.
machines() {
    local name
    for name in a{1..6} b{1,2} c{1,2}; do
        cat <<END
---
apiVersion: v1
kind: Node
metadata: {name: $name, labels: {kubernetes.io/hostname: $name, $ZONE: ${name:0:1}, pool: data}}
status: {capacity: {cpu: 16, memory: 64Gi, pods: 110}}
END
    done
}

#   volumes CLASS NAME...
volumes() {
    local name
    for name in "${@:2}"; do
        cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: $name}
spec: {storageClassName: "$1", capacity: {storage: 50Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /$name}}
END
    done
}
