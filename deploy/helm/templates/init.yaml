{{- $name := include "drover.name" . }}
{{- /*
Nodes that have lost all their volumes look like new ones, so only an installation may found a cluster:

- `helm template` cannot tell an installation from an upgrade. Its lookups return nothing, not even an empty list.
- An installation over a kept history is rendered as revision 1, but stored as the next. It founds if the release was
  uninstalled. If it replaces a failed release, it counts as an upgrade.
- An upgrade that corrects a failed installation takes over from the unfinished Job, unless a rollback created that Job.
- A rollback creates the installation's Job again. Helm has stored a record of the next revision by then, with or without
  hooks. So the Job founds only while its own revision has a record, and the next has none.
- After many failed upgrades, Helm may prune the next record before the Job's own. So the Job also has a deadline.
*/}}
{{- $always := (.Values.init).always }}
{{- $records := printf "sh.helm.release.v1.%s.v" .Release.Name }}
{{- $revision := .Release.Revision }}
{{- $deadline := "" }}
{{- with and (not $always) (lookup "batch/v1" "Job" .Release.Namespace "") }}
{{- $isNew := $.Release.IsInstall }}
{{- if $.Release.IsInstall }}
{{- range (lookup "v1" "Secret" $.Release.Namespace "").items }}
{{- $number := trimPrefix $records .metadata.name | atoi }}
{{- if and (hasPrefix $records .metadata.name) (ge $number $revision) }}
{{- $revision = add1 $number }}
{{- $isNew = eq (dig "labels" "status" "" .metadata) "uninstalled" }}
{{- end }}
{{- end }}
{{- end }}
{{- if $isNew }}
{{- $deadline = now | dateModify "24h" | unixEpoch }}
{{- else }}
{{- range .items }}
{{- if and (regexMatch (printf "^%s-init(-[0-9]+)?$" $name) .metadata.name) (not (.status).succeeded) }}
{{- /* A rollback's Job is not older than the record that follows its revision. */}}
{{- $next := trimPrefix (print $name "-init") .metadata.name | trimPrefix "-" | default "1" | add1 }}
{{- $superseded := dig "metadata" "creationTimestamp" "" (lookup "v1" "Secret" $.Release.Namespace (print $records $next)) }}
{{- if or (eq $next $revision) (lt .metadata.creationTimestamp $superseded) }}
{{- $deadline = dig "annotations" "drover/found-until" $deadline .metadata }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- if and (or $always $deadline) (not .Values.clusterId) (not (.Values.recovery).enabled) -}}
# Founds the cluster, or does nothing if it exists.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-init{{ if or .Release.IsUpgrade (gt $revision 1) }}-{{ $revision }}{{ end }}
  {{- include "drover.metadata" (list $ (dict "annotations" (empty $deadline | ternary dict (dict "drover/found-until" $deadline)))) }}
spec:
  backoffLimit: 20
  # A Job is immutable, so one that remained would block applying this file with a new image.
  ttlSecondsAfterFinished: 300
  template:
    metadata:
      {{- include "drover.podMetadata" (list . "-init" dict) | nindent 6 }}
    spec:
      restartPolicy: OnFailure
      {{- include "drover.pod" . | nindent 6 }}
      {{- with include "drover.serviceAccount" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      containers:
        - name: init
          {{- include "drover.container" . | nindent 10 }}
          {{- with $deadline }}
          command:
            - sh
            - -c
            - |
              if [ -e /etc/drover/revisions/own ] && [ ! -e /etc/drover/revisions/next ] && [ "$(date +%s)" -lt {{ . }} ]; then
                exec "$0" "$@"
              fi
              echo "This Job is not of Helm's latest revision, or over a day old, so nothing was founded. For a new cluster, run drover init in a node's pod."
            - drover
          {{- end }}
          args:
            - init
            - --endpoints={{ $name }}-0.{{ $name }}.$(NAMESPACE).svc:7400
            - --timeout=2m
          {{- with (.Values.init).resources }}
          resources: {{ toJson . }}
          {{- end }}
          volumeMounts:
            - {name: certs, mountPath: /etc/drover/certs, readOnly: true}
            {{- if $deadline }}
            - {name: revisions, mountPath: /etc/drover/revisions, readOnly: true}
            {{- end }}
      volumes:
        {{- include "drover.certs" (list . "trust" "root") | nindent 8 }}
        {{- if $deadline }}
        - name: revisions
          projected:
            sources:
              {{- range $path, $number := dict "own" $revision "next" (add1 $revision) }}
              - secret:
                  name: {{ $records }}{{ $number }}
                  optional: true
                  items: [{key: release, path: {{ $path }}}]
              {{- end }}
        {{- end }}
{{- end }}
