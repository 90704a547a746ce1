{{- $name := include "drover.name" . }}
{{- $live := dict }}
{{- if and .Release.IsUpgrade (dig "checkUpgrades" true (.Values.canStop | default dict)) (not (.Values.recovery).enabled) }}
{{- $live = lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- end }}
{{- $running := ($live.spec).replicas | int }}
{{- /* Without a ready pod there is nothing to protect, as after a failed installation. With under three, no restart is safe. */}}
{{- if and ($live.status).readyReplicas (ge $running 3) }}
{{- $nodes := $live.spec.template.spec }}
{{- $hook := dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" -}}
# Refuses an upgrade unless every group can commit without the pods that it removes and any one of the others.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-can-stop
  {{- include "drover.metadata" (list $ (dict "annotations" $hook)) }}
spec:
  backoffLimit: 0
  # Within Helm's default timeout.
  activeDeadlineSeconds: 240
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      {{- /* A hook runs before the upgrade creates anything. So it uses a label that the old NetworkPolicy admits, and the
      running nodes' account and Secrets. */}}
      {{- include "drover.podMetadata" (list . "-init" dict) | nindent 6 }}
    spec:
      restartPolicy: Never
      {{- include "drover.pod" . | nindent 6 }}
      {{- with $nodes.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      containers:
        - name: can-stop
          {{- include "drover.container" . | nindent 10 }}
            - {name: DROVER_ENDPOINTS, value: "{{ include "drover.seeds" . }}"}
            - {name: DROVER_USER, value: node}
          command:
            - sh
            - -c
            - |
              leaving="{{ range untilStep (int .Values.replicas) $running 1 }} {{ $name }}-{{ . }}{{ end }}"
              for pod in {{- range min .Values.replicas $running | int | until }} {{ $name }}-{{ . }}{{ end }}; do
                echo "Checking $pod$leaving"
                drover node can-stop $pod $leaving --ignore-unknown --wait=20s && continue
                echo "The upgrade was refused, and nothing was changed. If it repairs the cluster, pass --no-hooks."
                exit 1
              done
          {{- with (.Values.init).resources }}
          resources: {{ toJson . }}
          {{- end }}
          volumeMounts:
            - {name: certs, mountPath: /etc/drover/certs, readOnly: true}
      volumes:
        {{- range $nodes.volumes }}
        {{- if eq .name "certs" }}
        - {{ toJson . }}
        {{- end }}
        {{- end }}
{{- end }}
