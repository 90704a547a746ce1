{{- if (.Values.serviceAccount).create -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "drover.serviceAccount" . | quote }}
  {{- include "drover.metadata" (list . (pick .Values.serviceAccount "annotations")) }}
automountServiceAccountToken: false
{{- end }}
