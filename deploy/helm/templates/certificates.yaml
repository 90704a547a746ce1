{{- $name := include "drover.name" . }}
{{- $names := list }}
{{- $addresses := list }}
{{- range include "drover.hosts" . | splitList " " }}
{{- if regexMatch "^[0-9.]+$|:" . }}{{ $addresses = append $addresses . }}{{ else }}{{ $names = append $names . }}{{ end }}
{{- end }}
{{- with .Values.tls.issuerRef }}
{{- /* cert-manager would overwrite an existing Secret. */}}
{{- if not ($.Values.existingSecrets).node -}}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-node
  {{- include "drover.metadata" (list $ dict) }}
spec:
  secretName: {{ $name }}-node
  issuerRef: {{ toJson . }}
  privateKey: {algorithm: ECDSA}
  commonName: node
  usages: [digital signature, server auth, client auth]
  dnsNames: {{ toJson $names }}
  ipAddresses: {{ toJson $addresses }}
{{- end }}
{{- if not ($.Values.existingSecrets).root }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-root
  {{- include "drover.metadata" (list $ dict) }}
spec:
  secretName: {{ $name }}-root
  issuerRef: {{ toJson . }}
  privateKey: {algorithm: ECDSA}
  commonName: root
  usages: [digital signature, client auth]
{{- end }}
{{- end }}
