{{- $name := include "drover.name" . }}
{{- /*
Nodes that have lost all their volumes look like new ones, so only an installation may found a cluster:

- `helm template` cannot tell an installation from an upgrade. Its lookups return nothing, not even an empty list.
- An upgrade that corrects a failed installation takes over from the unfinished Job.
- A rollback creates the installation's Job again. It first runs that revision's hook, which leaves a mark that stops the
  Job. In case of --no-hooks, the Job also has a deadline.
*/}}
{{- $always := (.Values.init).always }}
{{- $deadline := "" }}
{{- with and (not $always) (lookup "batch/v1" "Job" .Release.Namespace "") }}
{{- if $.Release.IsInstall }}
{{- $deadline = now | dateModify "24h" | unixEpoch }}
{{- else }}
{{- range .items }}
{{- if and (regexMatch (printf "^%s-init(-[0-9]+)?$" $name) .metadata.name) (not (.status).succeeded) }}
{{- $deadline = dig "annotations" "drover/found-until" $deadline .metadata }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- if and (or $always $deadline) (not .Values.clusterId) (not (.Values.recovery).enabled) -}}
{{- /* Helm never deletes the mark, so its name must differ from that of a later installation. */}}
{{- $mark := printf "%s-rolled-back-%s" $name $deadline }}
{{- if $deadline -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $mark }}
  {{- include "drover.metadata" (list $ (dict "annotations" (dict "helm.sh/hook" "pre-rollback"))) }}
data: {rolledBack: "true"}
---
{{ end -}}
# Founds the cluster, or does nothing if it exists.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-init{{ if .Release.IsUpgrade }}-{{ .Release.Revision }}{{ end }}
  {{- include "drover.metadata" (list $ (dict "annotations" (empty $deadline | ternary dict (dict "drover/found-until" $deadline)))) }}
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
          {{- with $deadline }}
            - name: ROLLED_BACK
              valueFrom: {configMapKeyRef: {name: {{ $mark }}, key: rolledBack, optional: true}}
          command:
            - sh
            - -c
            - |
              [ -n "$ROLLED_BACK" ] || [ "$(date +%s)" -ge {{ . }} ] || exec "$0" "$@"
              echo "The chart was rolled back, or installed over a day ago, so nothing was founded. For a new cluster, run drover init in a node's pod."
            - drover
          {{- end }}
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
