{{- $name := include "drover.name" . }}
{{- $ports := include "drover.ports" . | fromYaml }}
{{- $selector := printf "{matchLabels: {app.kubernetes.io/name: %s}}" $name }}
{{- $wait := include "drover.stopWait" . | int }}
{{- $public := (.Values.existingSecrets).public | empty | ternary "" "public" }}
{{- $host := printf "$(POD).%s.$(NAMESPACE).svc" $name -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  {{- include "drover.metadata" (list $ dict) }}
spec:
  # In a cluster of any size, two nodes may be the majority of a group.
  maxUnavailable: 1
  selector: {{ $selector }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "drover.metadata" (list $ dict) }}
spec:
  serviceName: {{ $name }}
  replicas: {{ if (.Values.recovery).enabled }}0{{ else }}{{ .Values.replicas }}{{ end }}
  # No node becomes ready alone. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  selector: {{ $selector }}
  template:
    metadata:
      {{- include "drover.podMetadata" (list . "" .Values.podAnnotations) | nindent 6 }}
    spec:
      {{- include "drover.pod" . | nindent 6 }}
      {{- with include "drover.serviceAccount" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      # Longer than preStop and server.drain_timeout_ms together.
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds | default (add $wait 30) | int }}
      {{- include "drover.placement" (list . "" true) | nindent 6 }}
      {{- with .Values.initContainers }}
      initContainers: {{ toJson . }}
      {{- end }}
      containers:
        - name: drover
          {{- include "drover.container" . | nindent 10 }}
            {{- with .Values.zones.podLabel }}
            - name: ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['{{ . }}']"}}
            {{- end }}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          {{- with .Values.extraEnvFrom }}
          envFrom: {{ toJson . }}
          {{- end }}
          args:
            - server
            - --data=/var/lib/drover
            - --listen=0.0.0.0:7400
            - --advertise={{ $host }}:7400
            - --join={{ include "drover.seeds" . }}
            {{- if .Values.zones.podLabel }}
            - --zone=$(ZONE)
            {{- end }}
            {{- if $public }}
            - --tls-public-cert=/etc/drover/certs/public.crt
            - --tls-public-cert-key=/etc/drover/certs/public.key
            {{- end }}
            {{- with .Values.tls.minVersion }}
            - --tls-min-version={{ . }}
            {{- end }}
            {{- range $port, $values := $ports }}
            - --{{ $port }}-listen=0.0.0.0:{{ $values.port }}
            - --{{ $port }}-advertise={{ $values.advertise | default (printf "%s:%v" $host $values.port) }}
            {{- end }}
            {{- range $section, $settings := .Values.settings }}
            {{- range $setting, $value := $settings }}
            {{- /* Without toJson, a large number would get an exponent. */}}
            {{- $text := kindIs "string" $value | ternary $value (toJson $value) }}
            - {{ printf "--%s-%s=%s" $section (replace "_" "-" $setting) $text | quote }}
            {{- end }}
            {{- end }}
          ports:
            - {name: grpc, containerPort: 7400}
            - {name: admin, containerPort: 7401}
            {{- range $port, $values := $ports }}
            - {name: {{ $port }}, containerPort: {{ $values.port }}}
            {{- end }}
          # A new pod is not ready until all its replicas have caught up, so updates wait for that. It gets a day.
          startupProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: 28800
          livenessProbe:
            httpGet: {path: /healthz, port: admin}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Selects the pods of the clients' Services. It must pass for longer than a restarted node withholds its vote.
          readinessProbe:
            httpGet: {path: /readyz/traffic, port: admin}
            periodSeconds: 3
            timeoutSeconds: 3
            successThreshold: 3
          {{- if $wait }}
          # Waits until every group can commit without this node. Kubernetes then stops it, whatever the result.
          lifecycle:
            preStop:
              exec:
                command:
                  - sh
                  - -c
                  - |
                    # This hook also runs after a failed liveness probe. Nothing can depend on a node that hangs.
                    probe='exec 3<>/dev/tcp/127.0.0.1/7401 && printf "GET /healthz HTTP/1.0\r\n\r\n" >&3 && grep -q "^HTTP/1.. 200" <&3'
                    timeout 5 bash -c "$probe" || exit 0
                    export DROVER_ENDPOINTS="${DROVER_ENDPOINTS:-127.0.0.1:7400},{{ include "drover.seeds" . | replace "$(NAMESPACE)" "$NAMESPACE" }}"
                    # With one or two nodes, no wait can help.
                    case $(drover node list --user=node --timeout=3s | grep -c :7400) in 1 | 2) exit 0 ;; esac
                    exec drover node can-stop "$POD.{{ $name }}.$NAMESPACE.svc" --user=node --wait={{ $wait }}s
          {{- end }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/drover}
            - {name: certs, mountPath: /etc/drover/certs, readOnly: true}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
        {{- range .Values.extraContainers }}
        - {{ toJson . }}
        {{- end }}
      volumes:
        {{- $root := dig "mountRoot" true .Values.tls | ternary "root" "" }}
        {{- include "drover.certs" (list . "trust" "node" $root "clusterKey" $public | compact) | nindent 8 }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
