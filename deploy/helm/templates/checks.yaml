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

{{- range concat (.Values.extraEnv | default list) (.Values.backup.extraEnv | default list) ((.Values.standby).extraEnv | default list) }}
{{- if has .name (list "POD" "NAMESPACE" "ZONE" "DROVER_CERTS_DIR" "DROVER_EXPECT_CLUSTER") }}
{{- fail (printf "the chart manages the variable %s: remove it from extraEnv" .name) }}
{{- end }}
{{- end }}

{{- if (.Values.networkPolicy).enabled }}
{{- if and .Values.monitoring.scrape (not .Values.networkPolicy.monitors) }}
{{- fail "the NetworkPolicy would block Prometheus: select its pods in networkPolicy.monitors" }}
{{- end }}
{{- if and (or .Values.backup.enabled (.Values.workers).run) .Values.backup.repository (not .Values.networkPolicy.extraEgress) }}
{{- fail "the NetworkPolicy would block backups: allow backup.repository in networkPolicy.extraEgress" }}
{{- end }}
{{- if and (.Values.standby).enabled .Values.standby.repository (not .Values.networkPolicy.extraEgress) }}
{{- fail "the NetworkPolicy would block the follower: allow standby.repository in networkPolicy.extraEgress" }}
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
{{- end }}

{{- range $pod, $_ := pick .Values "backup" "standby" }}
{{- if and .enabled (eq (empty .repository) (empty .claim)) }}
{{- fail (printf "backups need one place: set either %s.repository or %[1]s.claim" $pod) }}
{{- end }}
{{- if and .enabled .repository (not .envSecret) (not (has "--instance-credentials" .extraArgs)) }}
{{- fail (printf "%s.repository needs credentials: set %[1]s.envSecret, or add --instance-credentials to %[1]s.extraArgs" $pod) }}
{{- end }}
{{- end }}

{{- if (.Values.workers).run }}
{{- $backup := .Values.backup }}
{{- if not .Values.workers.name }}
{{- fail "the workers find their job by its name: set workers.name" }}
{{- end }}
{{- if eq (empty $backup.repository) (empty $backup.claim) }}
{{- fail "the workers need one place: set either backup.repository or backup.claim" }}
{{- end }}
{{- if and $backup.repository (not $backup.envSecret) (not (has "--instance-credentials" .Values.workers.extraArgs)) }}
{{- fail "the workers need credentials: set backup.envSecret, or add --instance-credentials to workers.extraArgs" }}
{{- end }}
{{- end }}

{{- if and (.Values.standby).enabled .Values.backup.enabled }}
{{- if eq (or .Values.standby.repository .Values.standby.claim) (or .Values.backup.repository .Values.backup.claim) }}
{{- fail "a standby would follow its own backups: turn backup off until the promotion, or give it another place" }}
{{- end }}
{{- end }}

{{- $least := include "drover.stopWait" . | add 20 }}
{{- if lt (.Values.terminationGracePeriodSeconds | default $least | int) $least }}
{{- fail (printf "a node would be killed before it has stopped: raise terminationGracePeriodSeconds to %d, or lower canStop.waitSeconds" $least) }}
{{- end }}
