{{/* The refusals that values.schema.json cannot express, or cannot explain. */}}
{{- define "althing.validate" -}}
{{- $name := include "althing.name" . }}
{{- $replicas := int .Values.replicas }}

{{- if not .Values.image.repository }}
  {{- fail "image.repository is required: push the image that `cargo xtask package` writes, and name it here" }}
{{- end }}
{{- if gt (len $name) 52 }}
  {{- fail (printf "the name %s is longer than the 52 characters that a StatefulSet allows: shorten the release's name" $name) }}
{{- end }}
{{- if gt (int .Values.initialMembers) $replicas }}
  {{- fail "initialMembers exceeds replicas, and a new cluster waits for all of its initial members: lower it, to 0 if the cluster is running" }}
{{- end }}
{{- if and .Values.zones.byPod (lt (len .Values.zones.byPod) $replicas) }}
  {{- fail (printf "zones.byPod names %d zones for %d pods: name one for each pod" (len .Values.zones.byPod) $replicas) }}
{{- end }}
{{- if and .Values.tls.client.requireCertificates (not .Values.tls.client.secretName) }}
  {{- fail "tls.client.requireCertificates needs tls.client.secretName" }}
{{- end }}
{{- if and .Values.ports.gossip (not .Values.gossip.secretName) }}
  {{- fail "ports.gossip needs gossip.secretName" }}
{{- end }}
{{- if and (.Values.backup).continuous (not (.Values.backup).to) (not (index (default dict .Values.flags) "backup-to")) }}
  {{- fail "backup.continuous needs backup.to" }}
{{- end }}
{{- range $label := list "app.kubernetes.io/name" "app.kubernetes.io/instance" }}
  {{- if hasKey $.Values.podLabels $label }}
    {{- fail (printf "podLabels cannot set %s: the chart selects its pods by it" $label) }}
  {{- end }}
{{- end }}

{{- $owners := dict "2379" "the client port" "2380" "the peer port" "2381" "the metrics port" }}
{{- range $port, $listener := .Values.ports }}
  {{- $number := toString $listener.port }}
  {{- if hasKey $owners $number }}
    {{- fail (printf "ports.%s cannot use %s, which is %s" $port $number (get $owners $number)) }}
  {{- end }}
  {{- $_ := set $owners $number (printf "the port of %s" $port) }}
  {{- if has (replace "_" "-" $port) (list "client" "peer" "metrics" "dns-udp") }}
    {{- fail (printf "ports.%s: the Services use that name for another port" $port) }}
  {{- end }}
  {{- if and $listener.tls (has $port (list "dns" "gossip")) }}
    {{- fail (printf "ports.%s cannot use TLS" $port) }}
  {{- end }}
  {{- if and $listener.auth (has $port (list "dns" "gateway" "gossip")) }}
    {{- fail (printf "ports.%s has no users, so auth would have no effect" $port) }}
  {{- end }}
  {{- if and $listener.tls (not $.Values.tls.client.secretName) }}
    {{- fail (printf "ports.%s.tls needs tls.client.secretName" $port) }}
  {{- end }}
{{- end }}

{{- $managed := list "name" "data-dir" "config-file" "zone" "listen" "listen-client-urls" "listen-peer-urls" "listen-metrics-urls"
  "advertise-client-urls" "initial-advertise-peer-urls" "initial-cluster" "initial-cluster-state" "initial-cluster-token" "discovery-srv"
  "cert-file" "key-file" "trusted-ca-file" "client-cert-auth" "peer-cert-file" "peer-key-file" "peer-trusted-ca-file"
  "peer-client-cert-auth" "encryption-key-file" "gossip-key-file" }}
{{- range $flag, $_ := .Values.flags }}
  {{- if has $flag $managed }}
    {{- fail (printf "flags.%s: the chart sets this flag itself, from its other values" $flag) }}
  {{- end }}
{{- end }}

{{- /* Of two variables with one name, Kubernetes would take the last. */}}
{{- $variables := list "POD_NAME" "TMPDIR" "ALTHING_ENDPOINTS" }}
{{- if include "althing.loginSecret" . }}{{ $variables = append $variables "ALTHING_USER" }}{{ end }}
{{- if .Values.tls.client.secretName }}{{ $variables = append $variables "ETCDCTL_CACERT" }}{{ end }}
{{- if .Values.tls.client.requireCertificates }}{{ $variables = concat $variables (list "ETCDCTL_CERT" "ETCDCTL_KEY") }}{{ end }}
{{- if (.Values.backup).to }}{{ $variables = append $variables "ETCD_BACKUP_TO" }}{{ end }}
{{- if (.Values.backup).continuous }}{{ $variables = append $variables "ETCD_BACKUP_CONTINUOUS" }}{{ end }}
{{- if (.Values.backup).restoreFrom }}{{ $variables = append $variables "ETCD_RESTORE_FROM" }}{{ end }}
{{- range concat $managed (keys (default dict .Values.flags)) }}
  {{- $variables = append $variables (printf "ETCD_%s" . | upper | replace "-" "_") }}
{{- end }}
{{- range .Values.env }}
  {{- if has .name $variables }}
    {{- fail (printf "env cannot set %s: the chart, `flags` or an earlier entry already sets it" .name) }}
  {{- end }}
  {{- $variables = append $variables .name }}
{{- end }}

{{- $ownPaths := dict "data" "/var/lib/althing" "members" "/etc/althing/members" }}
{{- range $volume, $_ := include "althing.secrets" . | fromYaml }}
  {{- $_ := set $ownPaths $volume (printf "/etc/althing/%s" $volume) }}
{{- end }}
{{- $extraVolumes := list }}
{{- range .Values.extraVolumes }}
  {{- if or (hasKey $ownPaths .name) (has .name $extraVolumes) }}
    {{- fail (printf "extraVolumes: the pod already has a volume named %s" .name) }}
  {{- end }}
  {{- $extraVolumes = append $extraVolumes .name }}
{{- end }}
{{- $extraPaths := list }}
{{- range $mount := .Values.extraVolumeMounts }}
  {{- if not (has $mount.name $extraVolumes) }}
    {{- fail (printf "extraVolumeMounts: %s is not in extraVolumes" $mount.name) }}
  {{- end }}
  {{- $path := clean $mount.mountPath | trimSuffix "/" | printf "%s/" }}
  {{- if has $path $extraPaths }}
    {{- fail (printf "extraVolumeMounts: two mounts have the path %s" $mount.mountPath) }}
  {{- end }}
  {{- $extraPaths = append $extraPaths $path }}
  {{- range $own := $ownPaths }}
    {{- if or (hasPrefix $path (printf "%s/" $own)) (hasPrefix (printf "%s/" $own) $path) }}
      {{- fail (printf "extraVolumeMounts: %s overlaps the chart's own mount %s" $mount.mountPath $own) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* Kubernetes would refuse the StatefulSet only after Helm has changed the other objects. */}}
{{- with include "althing.installedStorageSize" . }}
  {{- $wanted := include "althing.storageSize" $ }}
  {{- if ne (include "althing.bytes" .) (include "althing.bytes" $wanted) }}
    {{- fail (printf "storage.size would change from %s to %s: enlarge the claims and run `kubectl delete statefulset %s --cascade=orphan` first" . $wanted $name) }}
  {{- end }}
{{- end }}

{{- /* The members keep each other's URLs in their data, so they would go on dialing the old ones. */}}
{{- with lookup "v1" "ConfigMap" .Release.Namespace $name }}
  {{- $installed := get .data "peer-urls" }}
  {{- $wanted := include "althing.peerUrl" (list $ "*") }}
  {{- if ne $installed $wanted }}
    {{- fail (printf "the peer URLs would change from %s to %s: tls.peer and clusterDomain are fixed at the installation" $installed $wanted) }}
  {{- end }}
{{- end }}
{{- end }}
