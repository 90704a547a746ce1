{{- $name := include "drover.name" . }}
{{- if not (or .Values.clusterId (.Values.recovery).enabled) -}}
# Founds the cluster, or does nothing if it exists.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-init{{ if .Release.IsUpgrade }}-{{ .Release.Revision }}{{ end }}
  {{- include "drover.metadata" (list $ dict) }}
spec:
  backoffLimit: 20
  # A Job is immutable, so one that remained would block applying this file with a new image.
  ttlSecondsAfterFinished: 300
  template:
    metadata:
      {{- include "drover.podMetadata" (list . "-init" dict) | nindent 6 }}
    spec:
      restartPolicy: OnFailure
      {{- include "drover.pod" . | nindent 6 }}
      {{- with include "drover.serviceAccount" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      containers:
        - name: init
          {{- include "drover.container" . | nindent 10 }}
          args:
            - init
            - --endpoints={{ $name }}-0.{{ $name }}.$(NAMESPACE).svc:7400
            - --timeout=2m
          {{- with (.Values.init).resources }}
          resources: {{ toJson . }}
          {{- end }}
          volumeMounts:
            - {name: certs, mountPath: /etc/drover/certs, readOnly: true}
      volumes:
        {{- include "drover.certs" (list . "trust" "root") | nindent 8 }}
{{- end }}
