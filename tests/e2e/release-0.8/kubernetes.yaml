# Three nodes on three machines, in any namespace. Build the image (see Containerfile), and put its name in your registry
# on the `image` line. Create the Secrets drover-trust, drover-node and drover-root first, and found the cluster once with
# `kubectl exec drover-0 -- drover init`; see operating/kubernetes.md in the manual.
# scripts/manifest generates this file from the Helm chart, which also has the ports, monitoring and backups.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: drover
spec:
  # In a cluster of any size, two nodes may be the majority of a group.
  maxUnavailable: 1
  selector: {matchLabels: {app.kubernetes.io/name: drover}}
---
# Gives each pod its name. Nodes become ready only after they have found each other.
apiVersion: v1
kind: Service
metadata:
  name: drover
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: drover
  ports:
    - {name: grpc, port: 7400}
    - {name: admin, port: 7401}
---
# The endpoint for clients: the nodes that pass /readyz/traffic.
apiVersion: v1
kind: Service
metadata:
  name: drover-client
spec:
  selector:
    app.kubernetes.io/name: drover
  ports:
    - {name: grpc, port: 7400}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: drover
spec:
  serviceName: drover
  replicas: 3
  # No node becomes ready alone. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  selector: {matchLabels: {app.kubernetes.io/name: drover}}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: drover
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      # Longer than preStop and server.drain_timeout_ms together.
      terminationGracePeriodSeconds: 90
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app.kubernetes.io/name: drover
            topologyKey: kubernetes.io/hostname
      containers:
        - name: drover
          image: localhost/drover:0.8.0
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          env:
            - {name: DROVER_CERTS_DIR, value: /etc/drover/certs}
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
          args:
            - server
            - --data=/var/lib/drover
            - --listen=0.0.0.0:7400
            - --advertise=$(POD).drover.$(NAMESPACE).svc:7400
            - --join=drover-0.drover.$(NAMESPACE).svc:7400,drover-1.drover.$(NAMESPACE).svc:7400,drover-2.drover.$(NAMESPACE).svc:7400
          ports:
            - {name: grpc, containerPort: 7400}
            - {name: admin, containerPort: 7401}
          # A new pod is not ready until all its replicas have caught up, so updates wait for that. It gets a day.
          startupProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: 28800
          livenessProbe:
            httpGet: {path: /healthz, port: admin}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Selects the pods of the clients' Services. It must pass for longer than a restarted node withholds its vote.
          readinessProbe:
            httpGet: {path: /readyz/traffic, port: admin}
            periodSeconds: 3
            timeoutSeconds: 3
            successThreshold: 3
          # Waits until every group can commit without this node. Kubernetes then stops it, whatever the result.
          lifecycle:
            preStop:
              exec:
                command:
                  - sh
                  - -c
                  - |
                    # This hook also runs after a failed liveness probe. Nothing can depend on a node that hangs.
                    probe='exec 3<>/dev/tcp/127.0.0.1/7401 && printf "GET /healthz HTTP/1.0\r\n\r\n" >&3 && grep -q "^HTTP/1.. 200" <&3'
                    timeout 5 bash -c "$probe" || exit 0
                    export DROVER_ENDPOINTS="${DROVER_ENDPOINTS:-127.0.0.1:7400},drover-0.drover.$NAMESPACE.svc:7400,drover-1.drover.$NAMESPACE.svc:7400,drover-2.drover.$NAMESPACE.svc:7400"
                    # With one or two nodes, no wait can help.
                    case $(drover node list --user=node --timeout=3s | grep -c :7400) in 1 | 2) exit 0 ;; esac
                    exec drover node can-stop "$POD.drover.$NAMESPACE.svc" --user=node --wait=60s
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 500m
              memory: 1Gi
          volumeMounts:
            - {name: data, mountPath: /var/lib/drover}
            - {name: certs, mountPath: /etc/drover/certs, readOnly: true}
      volumes:
        - name: certs
          projected:
            defaultMode: 288 # 0440
            sources:
              - secret:
                  name: drover-trust
                  optional: true
                  items:
                    - {key: ca.crl, path: ca.crl}
              - secret:
                  name: drover-trust
                  items:
                    - {key: ca.crt, path: ca.crt}
              - secret:
                  name: drover-node
                  items:
                    - {key: tls.crt, path: node.crt}
                    - {key: tls.key, path: node.key}
              - secret:
                  name: drover-root
                  items:
                    - {key: tls.crt, path: client.root.crt}
                    - {key: tls.key, path: client.root.key}
              - secret:
                  name: drover-cluster-key
                  optional: true
                  items:
                    - {key: cluster.key, path: cluster.key}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 50Gi}
