# See operating/kubernetes.md in the manual. The names in these comments are those of a release called drover.

image:
  repository: localhost/drover
  # The chart's version by default.
  tag: ""
  pullPolicy: ""
  pullSecrets: []
# More pull secrets, as names or as {name: NAME}.
imagePullSecrets: []
# A parent chart's global.imageRegistry replaces the registry in image.repository, and its global.imagePullSecrets are added.

# Replace `drover`, or the whole prefix, in every name. A new prefix means new volumes, so set these only when you install.
nameOverride: ""
fullnameOverride: ""

# Such as cluster.local. The nodes' certificate then also has the Services' fully qualified names.
clusterDomain: ""

# For every object and pod.
commonLabels: {}
commonAnnotations: {}

# Remove a node from the cluster before you lower this.
replicas: 3

# The uses of `drover node can-stop`.
canStop:
  # How long a pod that is deleted waits until every group can commit without it. 0 stops it at once.
  waitSeconds: 60
  # A hook that refuses an upgrade if a restart, or the new `replicas`, would cost a group its majority.
  checkUpgrades: true
# For the nodes: canStop.waitSeconds + 30 by default. Raise it with settings.server.drain_timeout_ms.
terminationGracePeriodSeconds: null

# The id from `drover status`, in quotes. With it, the pods refuse any other cluster, and nothing founds one.
clusterId: ""

# Each port that is enabled gets the Service drover-NAME. Optional fields:
#
#   service:    {type, annotations, loadBalancerSourceRanges}
#   hosts:      more names or addresses for the certificate, such as a load balancer's
#   advertise:  HOST:PORT of one pod, for Sentinel mode and etcd's member list, such as $(POD).db.example:6379
ports:
  etcd: {enabled: false, port: 2379}
  redis: {enabled: false, port: 6379}
  aws: {enabled: false, port: 8000}
  s3: {enabled: false, port: 9000}

# Any other settings of the nodes, by section, such as {raft: {preset: zone}}.
settings: {}

tls:
  # A cert-manager issuer that serves only this cluster, such as {name: drover-ca}. Without one, you create the Secrets
  # drover-node and drover-root. You always create drover-trust, and for access keys drover-cluster-key.
  issuerRef: {}
  # Whether the nodes get root's key, for `kubectl exec`. Without it, pass `--user node` there.
  mountRoot: true
  # The oldest version that any port accepts: "1.2", the default, or "1.3".
  minVersion: ""

# The names of your Secrets, in place of drover-trust, drover-node and so on. cert-manager is not asked for these.
existingSecrets:
  trust: ""       # ca.crt, and optionally ca.crl
  node: ""        # tls.crt and tls.key
  root: ""        # tls.crt and tls.key
  clusterKey: ""  # cluster.key
  backup: ""      # token
  monitor: ""     # token
  # These two are used only if you name them.
  public: ""      # tls.crt and tls.key: a second certificate for clients, such as one from your company's CA
  identity: ""    # identity: the key of age with which a standby decrypts the backups

# Kubernetes refuses to change these after the installation.
storage:
  size: 50Gi
  className: ""

# A node sizes its caches and its replica limit for the memory limit, and will use it. Raise the request with it.
resources:
  requests: {cpu: 500m, memory: 1Gi}
  limits: {memory: 2Gi}

# The Jobs that found the cluster and check an upgrade.
init:
  # Only `helm install` founds a cluster. This adds the Job wherever clusterId is empty, for an unattended installation
  # through `helm template`. Turn it off afterwards: if all volumes are lost, the Job founds an empty cluster.
  always: false
  resources: {}

# For every pod.
podLabels: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
# Drover needs no permissions, and no token is mounted.
serviceAccount: {create: false, name: "", annotations: {}}
# Each field replaces the chart's, which pass the `restricted` level, and "" removes it. runAsUser is 10001, and
# runAsGroup and fsGroup follow it. Where the platform assigns all three, as OpenShift does, set {runAsUser: ""}.
# A new runAsUser gets the existing files only if fsGroup changes with it.
podSecurityContext: {}
# The same for the containers.
securityContext: {}

# For the nodes only, in the syntax of a pod.
podAnnotations: {}
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []
extraContainers: []
initContainers: []
topologySpreadConstraints: []
affinity: {}
# Each node needs its own machine. `preferred` is for trials: one machine may then hold a majority.
antiAffinity: required

# Lets the chart's pods reach only each other and DNS, and admits only the peers below.
networkPolicy:
  enabled: false
  # To port 7400 and the enabled ports. The default is this namespace. A load balancer's clients need an ipBlock.
  clients: [{podSelector: {}}]
  # To port 7401, for metrics and the console.
  monitors: []
  # More rules, such as {ports: [{port: 443}]} for backups to S3.
  extraEgress: []

zones:
  # Schedules the pods evenly over the zones.
  spread: false
  # The label of a pod that holds its zone, so that Drover spreads each group's replicas too. A pod without it exits.
  podLabel: ""

# Both need the Prometheus Operator.
monitoring:
  # A PodMonitor. It logs in with the key `token` of the Secret drover-monitor.
  scrape: false
  # A PrometheusRule, which covers all clusters that its Prometheus scrapes.
  alerts: false
  # The labels by which your Prometheus selects them.
  labels: {}

# Runs `drover backup schedule`. It logs in with the key `token` of the Secret drover-backup.
backup:
  enabled: false
  # Either s3://BUCKET/PREFIX, or the name of an existing PersistentVolumeClaim.
  repository: ""
  claim: ""
  every: 15m
  fullEvery: 1d
  keepFor: 30d
  # The public keys of age to encrypt to.
  recipients: []
  # A Secret with AWS_* variables.
  envSecret: ""
  extraEnv: []
  # For files, such as the CA certificate that AWS_CA_BUNDLE names.
  extraVolumes: []
  extraVolumeMounts: []
  serviceAccountName: ""
  # Such as --with-tokens, --instance-credentials or --max-rate=20MiB.
  extraArgs: []
  resources:
    requests: {cpu: 100m, memory: 256Mi}

# Runs one backup or restore in several pods, as a Job. The pods take the repository, the recipients, the variables and
# the volumes from `backup`, which need not be enabled. A restore logs in as root.
workers:
  # `backup` or `restore`.
  run: ""
  # Each new backup or restore needs a new name.
  name: ""
  count: 4
  # Such as --with-settings, --instance-credentials or --max-rate=20MiB. They do not inherit backup.extraArgs.
  extraArgs: []
  resources:
    requests: {cpu: "1", memory: 1Gi}

# Runs `drover standby follow` as root, on the backups of another cluster. The fields are those of `backup`.
standby:
  enabled: false
  repository: ""
  claim: ""
  envSecret: ""
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  serviceAccountName: ""
  # Such as --instance-credentials or --source=CLUSTER_ID.
  extraArgs: []
  resources:
    requests: {cpu: 100m, memory: 256Mi}

# See operating/kubernetes-recovery.md.
recovery:
  # Stops all nodes.
  enabled: false
  # The numbers of the pods whose volumes survive. While the nodes are stopped, drover-recovery-N holds each volume.
  survivors: []
