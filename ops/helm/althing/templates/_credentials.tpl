{{/*
"true" if the chart generates a Secret. Takes (list $ VALUES PATH KEY SECRET): the values that have `secretName` and `generate`, their path,
the ConfigMap's entry that remembers the answer, and the Secret's name.

Neither root's first password nor TLS between the members can be added to a running cluster, so only a new installation gets them.
*/}}
{{- define "althing.generates" -}}
{{- $ := first . }}
{{- $values := index . 1 | default dict }}
{{- $name := include "althing.name" $ }}
{{- $installed := lookup "v1" "ConfigMap" $.Release.Namespace $name }}
{{- if $values.secretName }}
{{- else if kindIs "bool" $values.generate }}
  {{- if $values.generate }}true{{ end }}
{{- else if $installed }}
  {{- get $installed.data (index . 3) }}
{{- else if not (include "althing.seesCluster" $) }}
  {{- $path := index . 2 }}
  {{- fail (printf "without a view of the cluster, as under `helm template`, the chart cannot keep a Secret that it generates: set %s.secretName, or %s.generate: false to go without, as an installation of chart 0.8.0 or earlier must" $path $path) }}
{{- else if lookup "v1" "Secret" $.Release.Namespace (last .) -}}
  true
{{- else if not (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-0" $name)) -}}
  true
{{- end }}
{{- end }}

{{- define "althing.generatesRoot" -}}
{{- if not (hasKey (default dict .Values.flags) "initial-root-hash-file") }}
  {{- include "althing.generates" (list . .Values.root "root" "generates-root" (printf "%s-root" (include "althing.name" .))) }}
{{- end }}
{{- end }}

{{- define "althing.generatesPeerTls" -}}
{{- include "althing.generates" (list . .Values.tls.peer "tls.peer" "generates-peer-tls" (printf "%s-peer-tls" (include "althing.name" .))) }}
{{- end }}

{{/* The Secret with root's login and its hash; empty if the cluster starts without authentication. */}}
{{- define "althing.rootSecret" -}}
{{- if include "althing.generatesRoot" . }}{{ include "althing.name" . }}-root{{ else }}{{ (.Values.root).secretName | default "" }}{{ end }}
{{- end }}

{{/* The Secret with the login of the commands that run in a pod; empty if they have none. */}}
{{- define "althing.loginSecret" -}}
{{ (.Values.login).secretName | default (include "althing.rootSecret" .) }}
{{- end }}

{{/* The Secret with the peers' certificate; empty if they use no TLS. */}}
{{- define "althing.peerSecret" -}}
{{- if include "althing.generatesPeerTls" . }}{{ include "althing.name" . }}-peer-tls{{ else }}{{ .Values.tls.peer.secretName | default "" }}{{ end }}
{{- end }}
