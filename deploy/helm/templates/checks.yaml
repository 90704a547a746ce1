{{- /* The mistakes that values.schema.json cannot find, or cannot explain. This renders nothing. */}}

{{- if not (include "drover.name" . | regexMatch "^[a-z][-a-z0-9]{0,51}$") }}
{{- fail "the release's name or its override cannot name a Service and its pods: start with a letter, use no dots, and keep it short" }}
{{- end }}

{{- if and .Values.monitoring.scrape (not (include "drover.name" . | contains "drover")) }}
{{- fail "the alerts find the nodes by `drover` in their name: put it in nameOverride or fullnameOverride" }}
{{- end }}

{{- range $value, $labels := pick .Values "commonLabels" "podLabels" }}
{{- if hasKey $labels "app.kubernetes.io/name" }}
{{- fail (printf "the chart selects its pods by app.kubernetes.io/name: remove it from %s" $value) }}
{{- end }}
{{- end }}

{{- range concat (.Values.extraEnv | default list) (.Values.backup.extraEnv | default list) }}
{{- if has .name (list "POD" "NAMESPACE" "ZONE" "DROVER_CERTS_DIR" "DROVER_EXPECT_CLUSTER") }}
{{- fail (printf "the chart manages the variable %s: remove it from extraEnv" .name) }}
{{- end }}
{{- end }}

{{- if (.Values.networkPolicy).enabled }}
{{- if and .Values.monitoring.scrape (not .Values.networkPolicy.monitors) }}
{{- fail "the NetworkPolicy would block Prometheus: select its pods in networkPolicy.monitors" }}
{{- end }}
{{- if and .Values.backup.enabled .Values.backup.repository (not .Values.networkPolicy.extraEgress) }}
{{- fail "the NetworkPolicy would block backups: allow backup.repository in networkPolicy.extraEgress" }}
{{- end }}
{{- end }}

{{- $taken := dict "7400" "gRPC" "7401" "the admin port" }}
{{- range $port, $values := include "drover.ports" . | fromYaml }}
{{- with get $taken (toString $values.port) }}
{{- fail (printf "ports.%s.port is %v, which %s uses: choose another" $port $values.port .) }}
{{- end }}
{{- $_ := set $taken (toString $values.port) $port }}
{{- end }}

{{- range $section, $settings := .Values.settings }}
{{- range $setting, $_ := $settings }}
{{- if or (has $section (list "node" "cluster" "tls" "bootstrap")) (has $setting (list "listen" "advertise")) }}
{{- fail (printf "the chart manages settings.%s.%s: remove it, and see ports, zones, tls and clusterId" $section $setting) }}
{{- end }}
{{- end }}
{{- end }}

{{- with .Values.backup }}
{{- if and (has "--with-tokens" .extraArgs) (not .recipients) }}
{{- fail "--with-tokens needs encryption: set backup.recipients" }}
{{- end }}
{{- if and .enabled (eq (empty .repository) (empty .claim)) }}
{{- fail "backups need one place: set either backup.repository or backup.claim" }}
{{- end }}
{{- if and .enabled .repository (not .envSecret) (not (has "--instance-credentials" .extraArgs)) }}
{{- fail "backup.repository needs credentials: set backup.envSecret, or add --instance-credentials to backup.extraArgs" }}
{{- end }}
{{- end }}
