{{/* The prefix of every name. The alerts need "drover" in the name of the scrape job. */}}
{{- define "drover.name" -}}
{{ .Release.Name }}{{ if not (contains "drover" .Release.Name) }}-drover{{ end }}
{{- end }}

{{/* The ports that are on, as a YAML map. */}}
{{- define "drover.ports" -}}
{{- range $port, $values := .Values.ports }}
{{- if $values.enabled }}
{{ $port }}: {{ toJson $values }}
{{- end }}
{{- end }}
{{- end }}

{{/* The first three pods. The list is fixed, so that growing restarts no node. */}}
{{- define "drover.seeds" -}}
{{- $name := include "drover.name" . }}
{{- range until 3 }}{{ if . }},{{ end }}{{ $name }}-{{ . }}.{{ $name }}.$(NAMESPACE).svc:7400{{ end }}
{{- end }}

{{/* What the nodes' certificate must cover, separated by spaces. */}}
{{- define "drover.hosts" -}}
{{- $name := include "drover.name" . }}
{{- $domain := printf "%s.svc" .Release.Namespace }}
{{- $hosts := list (printf "*.%s.%s" $name $domain) "localhost" "127.0.0.1" }}
{{- range $port, $values := set (include "drover.ports" . | fromYaml) "client" dict }}
{{- $service := printf "%s-%s" $name $port }}
{{- $hosts = concat $hosts (list $service (printf "%s.%s" $service $domain)) ($values.hosts | default list) }}
{{- with $values.advertise }}
{{- $hosts = append $hosts (regexReplaceAll "^[^.]*(.*):.*" . "*${1}") }}
{{- end }}
{{- end }}
{{- uniq $hosts | join " " }}
{{- end }}

{{/* The fields that all pods share. */}}
{{- define "drover.pod" -}}
automountServiceAccountToken: false
{{- /* Service links would add DROVER_* variables, the prefix of Drover's settings. */}}
enableServiceLinks: false
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $field, $value := pick .Values "nodeSelector" "tolerations" }}
{{- with $value }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{/* The fields that all containers share. They end within `env`. */}}
{{- define "drover.container" -}}
image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
env:
  - {name: DROVER_CERTS_DIR, value: /etc/drover/certs}
  - name: POD
    valueFrom: {fieldRef: {fieldPath: metadata.name}}
  - name: NAMESPACE
    valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
  {{- with .Values.clusterId }}
  - {name: DROVER_EXPECT_CLUSTER, value: {{ quote . }}}
  {{- end }}
{{- end }}

{{/*
The volume of credentials. Takes a list: the prefix of the Secrets' names, and then their suffixes. ca.crt has its own
Secret, because the one from cert-manager may be a root that other issuers share.
*/}}
{{- define "drover.certs" -}}
{{- $files := dict
  "trust" (dict "ca.crt" "ca.crt")
  "node" (dict "tls.crt" "node.crt" "tls.key" "node.key")
  "cluster-key" (dict "cluster.key" "cluster.key")
  "root" (dict "tls.crt" "client.root.crt" "tls.key" "client.root.key")
  "backup" (dict "token" "token") -}}
- name: certs
  projected:
    defaultMode: 288 # 0440
    sources:
      {{- range rest . }}
      - secret:
          name: {{ first $ }}-{{ . }}
          {{- if eq . "cluster-key" }}
          optional: true
          {{- end }}
          items:
            {{- range $key, $path := get $files . }}
            - {key: {{ $key }}, path: {{ $path }}}
            {{- end }}
      {{- end }}
{{- end }}
