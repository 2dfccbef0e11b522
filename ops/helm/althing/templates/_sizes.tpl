{{/*
The sizes of a member's volume and memory. A new installation gets those of docs/operating/sizing.md, and an existing one keeps
what it has: Kubernetes refuses to change a StatefulSet's volumes, and a lower limit may not hold the data.
*/}}

{{/* The bytes in a quantity of Kubernetes (2Gi) or a size of Althing (2GiB). */}}
{{- define "althing.bytes" -}}
{{- $text := toString . | lower | nospace | trimSuffix "b" }}
{{- $unit := regexFind "[kmgt]i?$" $text }}
{{- $factors := dict "" 1 "k" 1e3 "m" 1e6 "g" 1e9 "t" 1e12 "ki" 1024 "mi" 1048576 "gi" 1073741824 "ti" 1099511627776 }}
{{- mulf (trimSuffix $unit $text | float64) (get $factors $unit) | int64 }}
{{- end }}

{{/* Not empty if `lookup` can see the cluster. Under `helm template` it cannot, and any installation may be an existing one. */}}
{{- define "althing.seesCluster" -}}
{{- if lookup "v1" "ConfigMap" .Release.Namespace "" }}true{{ end }}
{{- end }}

{{/* The size of the installed StatefulSet's volumes, if there is one. */}}
{{- define "althing.installedStorageSize" -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "althing.name" .) }}
  {{- (first .spec.volumeClaimTemplates).spec.resources.requests.storage }}
{{- end }}
{{- end }}

{{/* For each keyspace, three times its quota, and 1 GiB for its log and the member's reserve. `default` and `system` have no entry in `ports`. */}}
{{- define "althing.recommendedStorageSize" -}}
{{- $gib := 1073741824 }}
{{- $keyspaces := add 2 (len (omit (default dict .Values.ports) "default" "dns" "gateway" "gossip")) }}
{{- $quota := get (default dict .Values.flags) "quota-backend-bytes" | include "althing.bytes" | int64 }}
{{- $quota = gt $quota 0 | ternary $quota (mul 2 $gib) }}
{{- divf (mul $keyspaces (add (mul 3 $quota) $gib)) $gib | ceil | int64 }}Gi
{{- end }}

{{- define "althing.storageSize" -}}
{{- $size := .Values.storage.size | default (include "althing.installedStorageSize" .) }}
{{- if $size }}
  {{- $size }}
{{- else if include "althing.seesCluster" . }}
  {{- include "althing.recommendedStorageSize" . }}
{{- else }}
  {{- /* The default of every chart up to 0.4.0. */ -}}
  10Gi
{{- end }}
{{- end }}

{{/* Not empty if `defaultMemoryLimit` applies, because this chart has installed the cluster without data. The ConfigMap remembers that. */}}
{{- define "althing.hasDefaultMemoryLimit" -}}
{{- $name := include "althing.name" . }}
{{- $installed := lookup "v1" "ConfigMap" .Release.Namespace $name }}
{{- if $installed }}
  {{- get $installed.data "has-default-memory-limit" }}
{{- else if and .Release.IsInstall (not (.Values.backup).restoreFrom) }}
  {{- if include "althing.seesCluster" . }}
    {{- if not (lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-0" $name)) }}true{{ end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* `resources`, with the default memory limit unless the values have a limit of their own. */}}
{{- define "althing.resources" -}}
{{- $resources := deepCopy (default dict .Values.resources) }}
{{- $hasOwnLimit := or ($resources.limits).memory (hasKey (default dict .Values.flags) "memory-limit") }}
{{- if and .Values.defaultMemoryLimit (not $hasOwnLimit) (include "althing.hasDefaultMemoryLimit" .) }}
  {{- $limit := .Values.defaultMemoryLimit }}
  {{- $request := ($resources.requests).memory | default 0 }}
  {{- /* Kubernetes refuses a limit below the request. */}}
  {{- if gt (include "althing.bytes" $request | int64) (include "althing.bytes" $limit | int64) }}
    {{- $limit = $request }}
  {{- end }}
  {{- $_ := set $resources "limits" (set (default dict $resources.limits) "memory" $limit) }}
{{- end }}
{{- toYaml $resources }}
{{- end }}
