# The values of the Helm chart that the manual's examples leave out.
image: {pullSecrets: [registry]}
replicas: 6
ports:
  etcd: {enabled: true}
  s3: {enabled: true}
  redis: {enabled: true, port: 6380, advertise: "$(POD).db.example:6379"}
  aws:
    enabled: true
    hosts: [aws.example, 192.0.2.200, "2001:db8::1"]
    service: {type: LoadBalancer, annotations: {example.com/idle: "6000"}, loadBalancerSourceRanges: [192.0.2.0/24]}
settings:
  aws: {echo_protections: true}
  raft: {read_mode: read_index}
  storage: {block_cache_bytes: 268435456}
tls: {issuerRef: {name: drover-ca, kind: Issuer}}
storage: {size: 10Gi, className: fast}
nodeSelector: {pool: data}
tolerations: [{key: dedicated, operator: Exists}]
podAnnotations: {example.com/team: "a: b"}
zones: {spread: true, podLabel: topology.kubernetes.io/zone}
monitoring: {scrape: true, alerts: true}
backup:
  enabled: true
  claim: backups
  every: 90m
  recipients: [age1r6ghz2r5uqqg4300w0ggxkaf2vcdalhpf7lp7kkdedzr3fl4zdwq8glltx]
  serviceAccountName: default
  extraArgs: [--max-rate=20MiB]
