{{- /* The mistakes that values.schema.json cannot find, or cannot explain. This renders nothing. */}}

{{- if not (include "drover.name" . | regexMatch "^[a-z][-a-z0-9]{0,51}$") }}
{{- fail "the release's name cannot name a Service and its pods: start with a letter, use no dots, and keep it short" }}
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
