{{/* The name of the StatefulSet and of the client Service. */}}
{{- define "althing.name" -}}
{{ contains "althing" .Release.Name | ternary .Release.Name (printf "%s-althing" .Release.Name) }}
{{- end }}

{{/* The domain in which the headless Service gives each pod a name. */}}
{{- define "althing.domain" -}}
{{ include "althing.name" . }}-members.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "althing.selector" -}}
app.kubernetes.io/name: althing
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "althing.labels" -}}
{{ include "althing.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{- define "althing.clientScheme" -}}
{{ empty .Values.tls.client.secretName | ternary "http" "https" }}
{{- end }}

{{- define "althing.peerScheme" -}}
{{ empty (include "althing.peerSecret" .) | ternary "http" "https" }}
{{- end }}

{{/* The peer URL of a pod. Takes (list $ POD). */}}
{{- define "althing.peerUrl" -}}
{{ include "althing.peerScheme" (first .) }}://{{ last . }}.{{ include "althing.domain" (first .) }}:2380
{{- end }}

{{/*
How many pods bootstrap the cluster. An upgrade keeps the installed number. A cluster that shrinks below it has been bootstrapped,
and a pod that returns later must join.
*/}}
{{- define "althing.initialMembers" -}}
{{- $installed := lookup "v1" "ConfigMap" .Release.Namespace (include "althing.name" .) }}
{{- if not (kindIs "invalid" .Values.initialMembers) }}
  {{- int .Values.initialMembers }}
{{- else if $installed }}
  {{- $count := int (get $installed.data "initial-members") }}
  {{- gt $count (int .Values.replicas) | ternary 0 $count }}
{{- else if .Release.IsUpgrade }}
  {{- fail "cannot read how many members bootstrapped this cluster: set initialMembers (0 if it is running)" }}
{{- else }}
  {{- int .Values.replicas }}
{{- end }}
{{- end }}

{{/* The Secrets that a pod mounts, by the name of their directory in /etc/althing. */}}
{{- define "althing.secrets" -}}
{{- with .Values.tls.client.secretName }}
client-tls: {{ quote . }}
{{- end }}
{{- with include "althing.peerSecret" . }}
peer-tls: {{ quote . }}
{{- end }}
{{- with include "althing.rootSecret" . }}
root: {{ quote . }}
{{- end }}
{{- with .Values.encryption.secretName }}
encryption: {{ quote . }}
{{- end }}
{{- with .Values.gossip.secretName }}
gossip: {{ quote . }}
{{- end }}
{{- end }}

{{/* The address of one of `ports`. Without `tls` it has the client port's. The images of earlier releases know http://, and not tcp://. */}}
{{- define "althing.listenAddress" -}}
{{ if kindIs "bool" .tls }}{{ .tls | ternary "tls://" "http://" }}{{ end }}0.0.0.0:{{ .port }}{{ with .auth }}?auth={{ . }}{{ end }}
{{- end }}

{{/* The Service ports for clients. Gossip is not among them: it goes to a pod's own address. */}}
{{- define "althing.clientPorts" -}}
- { name: client, port: 2379 }
{{- range $name, $listener := omit .Values.ports "gossip" }}
- { name: {{ replace "_" "-" $name | quote }}, port: {{ $listener.port }} }
{{- if eq $name "dns" }}
- { name: dns-udp, port: {{ $listener.port }}, protocol: UDP }
{{- end }}
{{- end }}
{{- end }}

{{/* The value `affinity`, with the rule of `oneMemberPerNode` added to it. */}}
{{- define "althing.affinity" -}}
{{- $affinity := .Values.affinity | default dict | deepCopy }}
{{- if .Values.oneMemberPerNode }}
  {{- $members := dict "matchLabels" (include "althing.selector" . | fromYaml) }}
  {{- $rule := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $members }}
  {{- $anti := $affinity.podAntiAffinity | default dict }}
  {{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
  {{- $_ := set $anti $required (append (get $anti $required | default list) $rule) }}
  {{- $_ := set $affinity "podAntiAffinity" $anti }}
{{- end }}
{{- toYaml $affinity }}
{{- end }}
