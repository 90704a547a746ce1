{{- $name := include "drover.name" . }}
{{- if .Values.monitoring.scrape }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  {{- include "drover.metadata" (list $ (pick .Values.monitoring "labels")) }}
spec:
  selector: {matchLabels: {app.kubernetes.io/name: {{ $name }}}}
  podMetricsEndpoints:
    - port: admin
      interval: 15s
      scheme: https
      tlsConfig:
        # Prometheus dials a pod's address, which the certificate lacks.
        serverName: {{ $name }}-client
        ca: {secret: {name: {{ include "drover.secret" (list . "trust") }}, key: ca.crt}}
      authorization:
        credentials: {name: {{ include "drover.secret" (list . "monitor") }}, key: token}
      # A node keeps its series when its address changes.
      relabelings:
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
{{- end }}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  {{- include "drover.metadata" (list $ (pick .Values.monitoring "labels")) }}
spec:
  {{- .Files.Get "alerts.yaml" | required "the chart lacks alerts.yaml: copy the chart with cp -RL" | nindent 2 }}
{{- end }}
