{{- /* The pods of the Job below. They reach the repository as the schedule does. */}}
{{- define "drover.workerPod" -}}
{{- $workers := .Values.workers }}
{{- $backup := .Values.backup }}
{{- $isRestore := eq $workers.run "restore" }}
{{- $identity := and $isRestore (.Values.existingSecrets).identity | empty | ternary "" "identity" -}}
metadata:
  {{- include "drover.podMetadata" (list . "-workers" dict) | nindent 2 }}
spec:
  restartPolicy: OnFailure
  {{- include "drover.pod" . | nindent 2 }}
  {{- with $backup.serviceAccountName | default (include "drover.serviceAccount" .) }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  topologySpreadConstraints:
    - topologyKey: kubernetes.io/hostname
      maxSkew: 1
      whenUnsatisfiable: ScheduleAnyway
      labelSelector: {matchLabels: {app.kubernetes.io/name: {{ include "drover.name" . }}-workers}}
  containers:
    - name: worker
      {{- include "drover.container" . | nindent 6 }}
        - {name: DROVER_ENDPOINTS, value: "{{ include "drover.seeds" . }}"}
        - name: JOB_COMPLETION_INDEX
          valueFrom: {fieldRef: {fieldPath: "metadata.annotations['batch.kubernetes.io/job-completion-index']"}}
        {{- if not $isRestore }}
        - {name: DROVER_TOKEN_FILE, value: /etc/drover/certs/token}
        {{- end }}
        {{- range $backup.extraEnv }}
        - {{ toJson . }}
        {{- end }}
      {{- with $backup.envSecret }}
      envFrom:
        - secretRef: {name: {{ quote . }}}
      {{- end }}
      args:
        {{- if $isRestore }}
        - restore
        {{- else }}
        - backup
        - create
        {{- end }}
        - {{ $backup.repository | default "/var/backups/drover" | quote }}
        - --share={{ $workers.name }}
        - --worker=$(JOB_COMPLETION_INDEX)
        - --workers={{ $workers.count | default 4 }}
        {{- if $identity }}
        - --identity=/etc/drover/certs/identity
        {{- end }}
        {{- if not $isRestore }}
        - --label={{ include "drover.name" . }}
        {{- range $backup.recipients }}
        - --recipient={{ . }}
        {{- end }}
        {{- end }}
        {{- range $workers.extraArgs }}
        - {{ quote . }}
        {{- end }}
      resources: {{ dig "resources" (dict "requests" (dict "cpu" "1" "memory" "1Gi")) $workers | toJson }}
      volumeMounts:
        - {name: certs, mountPath: /etc/drover/certs, readOnly: true}
        {{- if $backup.claim }}
        - {name: data, mountPath: /var/backups}
        {{- end }}
        {{- range $backup.extraVolumeMounts }}
        - {{ toJson . }}
        {{- end }}
  volumes:
    {{- /* A restore logs in as root, because a new cluster has no other user. */}}
    {{- include "drover.certs" (list . "trust" (ternary "root" "backup" $isRestore) $identity | compact) | nindent 4 }}
    {{- with $backup.claim }}
    - name: data
      persistentVolumeClaim: {claimName: {{ quote . }}}
    {{- end }}
    {{- range $backup.extraVolumes }}
    - {{ toJson . }}
    {{- end }}
{{- end }}

{{- if (.Values.workers).run -}}
{{- $count := .Values.workers.count | default 4 }}
{{- $pod := include "drover.workerPod" . -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* A Job is immutable, so a change needs a new name. Its workers continue the work, or find it complete. */}}
  name: {{ include "drover.name" . | trunc 43 | trimSuffix "-" }}-workers-{{ sha256sum $pod | trunc 8 }}
  {{- include "drover.metadata" (list $ dict) }}
spec:
  completionMode: Indexed
  completions: {{ $count }}
  parallelism: {{ $count }}
  backoffLimit: {{ mul $count 10 }}
  template:
    {{- $pod | nindent 4 }}
{{- end }}
