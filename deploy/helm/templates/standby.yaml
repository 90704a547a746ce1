{{- $name := include "drover.name" . }}
{{- $standby := .Values.standby | default dict }}
{{- if $standby.enabled -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-standby
  {{- include "drover.metadata" (list $ dict) }}
spec:
  replicas: 1
  # One follower at a time. The next continues its work.
  strategy: {type: Recreate}
  selector: {matchLabels: {app.kubernetes.io/name: {{ $name }}-standby}}
  template:
    metadata:
      {{- include "drover.podMetadata" (list . "-standby" dict) | nindent 6 }}
    spec:
      {{- include "drover.pod" . | nindent 6 }}
      {{- with $standby.serviceAccountName | default (include "drover.serviceAccount" .) }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      containers:
        - name: standby
          {{- include "drover.container" . | nindent 10 }}
            - {name: DROVER_ENDPOINTS, value: "{{ include "drover.seeds" . }}"}
            {{- range $standby.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          {{- with $standby.envSecret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          # The follower succeeds once the cluster is promoted. The pod then idles, because a Deployment restarts whatever exits.
          command:
            - sh
            - -c
            - |
              trap 'kill $!; wait $!; exit' TERM
              drover "$@" & wait $! || exit
              echo "The cluster is promoted. Set standby.enabled to false."
              sleep infinity & wait $!
            - sh
          args:
            - standby
            - follow
            - {{ $standby.repository | default "/var/backups/drover" | quote }}
            {{- $identity := (.Values.existingSecrets).identity | empty | ternary "" "identity" }}
            {{- if $identity }}
            - --identity=/etc/drover/certs/identity
            {{- end }}
            {{- range $standby.extraArgs }}
            - {{ quote . }}
            {{- end }}
          resources: {{ dig "resources" (dict "requests" (dict "cpu" "100m" "memory" "256Mi")) $standby | toJson }}
          volumeMounts:
            - {name: certs, mountPath: /etc/drover/certs, readOnly: true}
            {{- if $standby.claim }}
            - {name: data, mountPath: /var/backups, readOnly: true}
            {{- end }}
            {{- range $standby.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        {{- /* It logs in as root, because a new cluster has no other user, and no backup can change root. */}}
        {{- include "drover.certs" (list . "trust" "root" $identity | compact) | nindent 8 }}
        {{- with $standby.claim }}
        - name: data
          persistentVolumeClaim: {claimName: {{ quote . }}}
        {{- end }}
        {{- range $standby.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
{{- end }}
