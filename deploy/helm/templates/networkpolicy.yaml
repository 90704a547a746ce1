{{- $name := include "drover.name" . }}
{{- $policy := .Values.networkPolicy | default dict }}
{{- $names := printf "%s, %[1]s-init, %[1]s-backup" $name }}
{{- if (.Values.standby).enabled }}{{ $names = printf "%s, %s-standby" $names $name }}{{ end }}
{{- if (.Values.workers).run }}{{ $names = printf "%s, %s-workers" $names $name }}{{ end }}
{{- $own := printf "{matchExpressions: [{key: app.kubernetes.io/name, operator: In, values: [%s]}]}" $names }}
{{- if $policy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  {{- include "drover.metadata" (list . dict) }}
spec:
  podSelector: {{ $own }}
  policyTypes: [Ingress, Egress]
  ingress:
    - from: [{podSelector: {{ $own }}}]
      ports: [{port: 7400}, {port: 7401}]
    {{- /* A rule with an empty `from` would admit everyone. */}}
    {{- with dig "clients" (list (dict "podSelector" dict)) $policy }}
    - from: {{ toJson . }}
      ports:
        - port: 7400
        {{- range include "drover.ports" $ | fromYaml }}
        - port: {{ .port }}
        {{- end }}
    {{- end }}
    {{- with $policy.monitors }}
    - from: {{ toJson . }}
      ports: [{port: 7401}]
    {{- end }}
  egress:
    - to: [{podSelector: {{ $own }}}]
    # DNS, whose pods listen on 5353 in OpenShift.
    - ports: [{port: 53}, {port: 53, protocol: UDP}, {port: 5353}, {port: 5353, protocol: UDP}]
    {{- range $policy.extraEgress }}
    - {{ toJson . }}
    {{- end }}
{{- end }}
