{{- $name := include "drover.name" . }}
{{- if (.Values.recovery).enabled }}
{{- $isComplete := ge (len (.Values.recovery.survivors | default list)) (int .Values.replicas) }}
{{- range .Values.recovery.survivors }}
---
# Holds a stopped node's volume, for `kubectl exec` with `drover recover`.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-recovery-{{ . }}
  {{- include "drover.podMetadata" (list $ "-recovery" dict) | nindent 2 }}
spec:
  {{- include "drover.pod" $ | nindent 2 }}
  {{- with include "drover.serviceAccount" $ }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  {{- /* A volume that binds on first use stays where this pod runs, and its node must be able to follow. */}}
  {{- include "drover.placement" (list $ "-recovery" $isComplete) | nindent 2 }}
  # As process 1, `sleep` ignores SIGTERM.
  terminationGracePeriodSeconds: 1
  containers:
    - name: recovery
      {{- include "drover.container" $ | nindent 6 }}
      command: [sleep, infinity]
      workingDir: /var/tmp/drover
      resources: {{ toJson $.Values.resources }}
      volumeMounts:
        - {name: data, mountPath: /var/lib/drover}
        - {name: work, mountPath: /var/tmp/drover}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-{{ $name }}-{{ . }}}
    - {name: work, emptyDir: {}}
{{- end }}
{{- end }}
