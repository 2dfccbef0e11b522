{{- $name := include "althing.name" . }}
{{- $initialMembers := int (include "althing.initialMembers" .) }}
{{- $replicas := int .Values.replicas -}}
# One configuration file for each pod. These settings are not in the pod template, so changing `replicas` restarts no member.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "althing.labels" . | nindent 4 }}
data:
  # The next `helm upgrade` reads these five.
  generates-root: {{ include "althing.generatesRoot" . | quote }}
  generates-peer-tls: {{ include "althing.generatesPeerTls" . | quote }}
  has-default-memory-limit: {{ include "althing.hasDefaultMemoryLimit" . | quote }}
  initial-members: {{ quote $initialMembers }}
  peer-urls: {{ include "althing.peerUrl" (list . "*") | quote }}
  {{- range $ordinal := until $replicas }}
  {{- $bootstraps := lt $ordinal $initialMembers }}
  {{- /* A pod that joins needs only one other member that answers. */}}
  {{- $listed := $bootstraps | ternary (until $initialMembers) (append (until (int (min 5 $replicas))) $ordinal | uniq) }}
  {{ $name }}-{{ $ordinal }}.yaml: |
    initial-cluster-state: {{ $bootstraps | ternary "new" "existing" }}
    initial-cluster:
      {{- range $listed }}
      {{- $pod := printf "%s-%d" $name . }}
      - {{ $pod }}={{ include "althing.peerUrl" (list $ $pod) }}
      {{- end }}
    {{- with $.Values.zones.byPod }}
    zone: {{ index . $ordinal | quote }}
    {{- end }}
  {{- end }}
