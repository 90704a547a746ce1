{{- $name := include "drover.name" . -}}
# Gives each pod its name. Nodes become ready only after they have found each other.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  {{- include "drover.metadata" (list $ dict) }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: {{ $name }}
  ports:
    - {name: grpc, port: 7400}
    - {name: admin, port: 7401}
    {{- range $port, $values := include "drover.ports" . | fromYaml }}
    - {name: {{ $port }}, port: {{ $values.port }}, appProtocol: tls}
    {{- end }}
---
# The endpoint for clients: the nodes that pass /readyz/traffic.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-client
  {{- include "drover.metadata" (list $ dict) }}
spec:
  selector:
    app.kubernetes.io/name: {{ $name }}
  ports:
    - {name: grpc, port: 7400}
{{- range $port, $values := include "drover.ports" . | fromYaml }}
{{- $service := $values.service | default dict }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $port }}
  {{- include "drover.metadata" (list $ (pick $service "annotations")) }}
spec:
  {{- with omit $service "annotations" }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  selector:
    app.kubernetes.io/name: {{ $name }}
  ports:
    # The target is a name, which leaves out the pods that a rollout has not yet given this port.
    - {name: {{ $port }}, port: {{ $values.port }}, targetPort: {{ $port }}, appProtocol: tls}
{{- end }}
