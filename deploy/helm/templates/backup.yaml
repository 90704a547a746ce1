{{- $name := include "drover.name" . }}
{{- $backup := .Values.backup }}
{{- if $backup.enabled -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-backup
  {{- include "drover.metadata" (list $ dict) }}
spec:
  replicas: 1
  # One schedule at a time. The next resumes an unfinished backup.
  strategy: {type: Recreate}
  selector: {matchLabels: {app.kubernetes.io/name: {{ $name }}-backup}}
  template:
    metadata:
      {{- include "drover.podMetadata" (list . "-backup" dict) | nindent 6 }}
    spec:
      {{- include "drover.pod" . | nindent 6 }}
      {{- with $backup.serviceAccountName | default (include "drover.serviceAccount" .) }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      containers:
        - name: backup
          {{- include "drover.container" . | nindent 10 }}
            - {name: DROVER_ENDPOINTS, value: "{{ include "drover.seeds" . }}"}
            - {name: DROVER_TOKEN_FILE, value: /etc/drover/certs/token}
            {{- range $backup.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          {{- with $backup.envSecret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          args:
            - backup
            - schedule
            - {{ $backup.repository | default "/var/backups/drover" | quote }}
            - --label={{ $name }}
            - --every={{ $backup.every }}
            - --full-every={{ $backup.fullEvery }}
            {{- with $backup.keepFor }}
            - --keep-for={{ . }}
            {{- end }}
            {{- range $backup.recipients }}
            - --recipient={{ . }}
            {{- end }}
            {{- range $backup.extraArgs }}
            - {{ quote . }}
            {{- end }}
          resources: {{ toJson $backup.resources }}
          volumeMounts:
            - {name: certs, mountPath: /etc/drover/certs, readOnly: true}
            {{- if $backup.claim }}
            - {name: data, mountPath: /var/backups}
            {{- end }}
            {{- range $backup.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        {{- include "drover.certs" (list . "trust" "backup") | nindent 8 }}
        {{- with $backup.claim }}
        - name: data
          persistentVolumeClaim: {claimName: {{ quote . }}}
        {{- end }}
        {{- range $backup.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
{{- end }}
