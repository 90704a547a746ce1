# The values of the Helm chart that a platform's policies ask for.
image: {pullPolicy: Always}
clusterDomain: corp.example
commonLabels: {team: data}
commonAnnotations: {example.com/owner: "a: b"}
podLabels: {tier: "1"}
priorityClassName: databases
serviceAccount: {create: true, annotations: {example.com/role: drover}}
podSecurityContext: {runAsUser: 1000680000}
securityContext: {runAsNonRoot: true}
tls: {mountRoot: false}
init: {resources: {limits: {memory: 256Mi}}}
extraEnv: [{name: TZ, value: UTC}]
extraEnvFrom: [{configMapRef: {name: proxy}}]
extraVolumes: [{name: logs, emptyDir: {}}]
extraVolumeMounts: [{name: logs, mountPath: /var/log/drover}]
extraContainers:
  - {name: collector, image: collector, securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}}
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: pool, operator: Exists}]}]}
topologySpreadConstraints: [{topologyKey: rack, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway}]
networkPolicy:
  enabled: true
  monitors: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
  extraEgress: [{ports: [{port: 443}]}]
backup: {extraEnv: [{name: TZ, value: UTC}]}
