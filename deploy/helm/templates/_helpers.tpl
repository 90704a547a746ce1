{{/*
`helm upgrade --reuse-values` ignores this chart's values.yaml. So the templates must work without any value that
the last release lacked, and hold the defaults of those values themselves.
*/}}

{{/* The prefix of every name. */}}
{{- define "drover.name" -}}
{{- $suffix := .Values.nameOverride | default "drover" }}
{{- .Values.fullnameOverride | default (contains $suffix .Release.Name | ternary .Release.Name (print .Release.Name "-" $suffix)) }}
{{- end }}

{{/* The labels and annotations of an object. Takes a list: the context, and a map with the object's own. */}}
{{- define "drover.metadata" -}}
{{- $values := (first .).Values }}
{{- range $field, $common := dict "labels" $values.commonLabels "annotations" $values.commonAnnotations }}
{{- with merge dict (get (last $) $field | default dict) ($common | default dict) }}
  {{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* The same for a pod. Takes a list: the context, the suffix of the pod's name, and its own annotations. */}}
{{- define "drover.podMetadata" -}}
{{- $values := (first .).Values -}}
labels:
  app.kubernetes.io/name: {{ include "drover.name" (first .) }}{{ index . 1 }}
  {{- with merge dict ($values.podLabels | default dict) ($values.commonLabels | default dict) }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- with merge dict (last . | default dict) ($values.commonAnnotations | default dict) }}
annotations: {{ toJson . }}
{{- end }}
{{- end }}

{{/* The pods' service account, or nothing for the namespace's default. */}}
{{- define "drover.serviceAccount" -}}
{{- with .Values.serviceAccount }}
{{- if .name }}{{ .name }}{{ else if .create }}{{ include "drover.name" $ }}{{ end }}
{{- end }}
{{- end }}

{{/*
Takes a list of two maps. Each field of the second replaces that of the first, and "" removes it. So does null, but Helm
drops a null in a parent chart's values.
*/}}
{{- define "drover.override" -}}
{{- $result := first . }}
{{- range $field, $value := last . }}
{{- if has (toJson $value) (list "null" `""`) }}{{ $_ := unset $result $field }}{{ else }}{{ $_ := set $result $field $value }}{{ end }}
{{- end }}
{{- toYaml $result }}
{{- end }}

{{/* The ports that are on, as a YAML map. */}}
{{- define "drover.ports" -}}
{{- range $port, $values := .Values.ports }}
{{- if $values.enabled }}
{{ $port }}: {{ toJson $values }}
{{- end }}
{{- end }}
{{- end }}

{{/* The first three pods, and the later ones that survived a recovery. Growing does not change it, so it restarts no node. */}}
{{- define "drover.seeds" -}}
{{- $name := include "drover.name" . }}
{{- range concat (min 3 .Values.replicas | int | until) ((.Values.recovery).survivors | default list) | toStrings | uniq }}
{{- if ne . "0" }},{{ end }}{{ $name }}-{{ . }}.{{ $name }}.$(NAMESPACE).svc:7400
{{- end }}
{{- end }}

{{/* The name of a Secret. Takes a list: the context, and the Secret's key in existingSecrets. */}}
{{- define "drover.secret" -}}
{{- $default := printf "%s-%s" (include "drover.name" (first .)) (last . | kebabcase) }}
{{- with get ((first .).Values.existingSecrets | default dict) (last .) }}{{ quote . }}{{ else }}{{ $default }}{{ end }}
{{- end }}

{{/* The longest time that a stopping node waits until the others can do without it, in seconds. */}}
{{- define "drover.stopWait" -}}
{{- dig "waitSeconds" 60 (.Values.canStop | default dict) | int }}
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
{{- range $host := $hosts }}
{{- if and $.Values.clusterDomain (hasSuffix $domain $host) }}
{{- $hosts = append $hosts (print $host "." $.Values.clusterDomain) }}
{{- end }}
{{- end }}
{{- uniq $hosts | join " " }}
{{- end }}

{{/* The fields that all pods share. */}}
{{- define "drover.pod" -}}
automountServiceAccountToken: false
{{- /* Service links would add DROVER_* variables, the prefix of Drover's settings. */}}
enableServiceLinks: false
{{- $secrets := list }}
{{- range list .Values.image.pullSecrets .Values.imagePullSecrets (.Values.global).imagePullSecrets }}
{{- range . }}
{{- if kindIs "map" . }}{{ $secrets = append $secrets .name }}{{ else }}{{ $secrets = append $secrets . }}{{ end }}
{{- end }}
{{- end }}
{{- with uniq $secrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $field, $value := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
{{- with $value }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- /* The groups follow the user, because only a new fsGroup makes the kubelet hand over a volume's files. */}}
{{- with dig "runAsUser" 10001 (.Values.podSecurityContext | default dict) }}
{{- $context = merge $context (dict "runAsUser" . "runAsGroup" . "fsGroup" .) }}
{{- end }}
securityContext:
  {{- include "drover.override" (list $context .Values.podSecurityContext) | nindent 2 }}
{{- end }}

{{/*
Keeps the nodes apart, or the pods that stand in for them. Takes a list: the context, the suffix of the pods' name, and
whether there is a pod for every node. If not, their volumes may all be in one zone, so spreading is only preferred.
*/}}
{{- define "drover.placement" -}}
{{- $values := (first .).Values }}
{{- $nodes := include "drover.name" (first .) }}
{{- $name := print $nodes (index . 1) }}
{{- /* Selectors that name the nodes must select these pods instead. */}}
{{- $own := pick $values "affinity" "topologySpreadConstraints" | toJson }}
{{- range list `"app.kubernetes.io/name":%q` `"key":"app.kubernetes.io/name","operator":"In","values":[%q]` }}
{{- $own = replace (printf . $nodes) (printf . $name) $own }}
{{- end }}
{{- $own = fromJson $own }}
{{- $affinity := $own.affinity | default dict }}
{{- $selector := dict "matchLabels" (dict "app.kubernetes.io/name" $name) }}
{{- $apart := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector }}
{{- if eq $values.antiAffinity "required" }}
{{- $rules := $affinity.podAntiAffinity | default dict }}
{{- $field := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- $_ := set $affinity "podAntiAffinity" (set $rules $field (append (get $rules $field | default list) $apart)) }}
{{- else if not (hasKey $affinity "podAntiAffinity") }}
{{- $term := dict "weight" 100 "podAffinityTerm" $apart }}
{{- $_ := set $affinity "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" (list $term)) }}
{{- end }}
{{- $spread := $own.topologySpreadConstraints | default list }}
{{- if $values.zones.spread }}
{{- $zones := dict "topologyKey" "topology.kubernetes.io/zone" "maxSkew" 1 "whenUnsatisfiable" "DoNotSchedule" "labelSelector" $selector }}
{{- $spread = append $spread $zones }}
{{- end }}
{{- if not (last .) }}
{{- /* Kubernetes takes one preference for each topology. */}}
{{- $preferred := dict }}
{{- range $spread }}
{{- $_ := set $preferred .topologyKey (set (omit . "minDomains") "whenUnsatisfiable" "ScheduleAnyway") }}
{{- end }}
{{- $spread = list }}
{{- range $preferred }}{{ $spread = append $spread . }}{{ end }}
{{- end -}}
affinity:
  {{- toYaml $affinity | nindent 2 }}
{{- with $spread }}
topologySpreadConstraints:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The fields that all containers share. They end within `env`. */}}
{{- define "drover.container" -}}
{{- $repository := .Values.image.repository }}
{{- with (.Values.global).imageRegistry }}
{{- /* As for Docker, the first part of a name is a registry if it is localhost, or has a dot or a port. */}}
{{- $repository = printf "%s/%s" (trimSuffix "/" .) (regexReplaceAll "^(localhost|[^/]*[.:][^/]*)/" $repository "") }}
{{- end -}}
image: {{ $repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- with .Values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
{{- $context := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
securityContext:
  {{- include "drover.override" (list $context .Values.securityContext) | nindent 2 }}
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
The volume of credentials. Takes a list: the context, and then the Secrets' keys in existingSecrets. ca.crt has its own
Secret, because the one from cert-manager may be a root that other issuers share.
*/}}
{{- define "drover.certs" -}}
{{- $files := dict
  "trust" (dict "ca.crt" "ca.crt")
  "node" (dict "tls.crt" "node.crt" "tls.key" "node.key")
  "public" (dict "tls.crt" "public.crt" "tls.key" "public.key")
  "clusterKey" (dict "cluster.key" "cluster.key")
  "identity" (dict "identity" "identity")
  "root" (dict "tls.crt" "client.root.crt" "tls.key" "client.root.key")
  "backup" (dict "token" "token") -}}
- name: certs
  projected:
    defaultMode: 288 # 0440
    sources:
      - secret:
          name: {{ include "drover.secret" (list (first .) "trust") }}
          optional: true
          items:
            - {key: ca.crl, path: ca.crl}
      {{- range rest . }}
      - secret:
          name: {{ include "drover.secret" (list (first $) .) }}
          {{- if eq . "clusterKey" }}
          optional: true
          {{- end }}
          items:
            {{- range $key, $path := get $files . }}
            - {key: {{ $key }}, path: {{ $path }}}
            {{- end }}
      {{- end }}
{{- end }}
