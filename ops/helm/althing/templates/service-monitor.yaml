{{- if (.Values.serviceMonitor).enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "althing.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (include "althing.labels" . | fromYaml) (default dict .Values.serviceMonitor.labels) | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "althing.selector" . | nindent 6 }}
  endpoints:
    # Only the headless Service has this port, and it also lists the members that are not ready.
    - port: metrics
      # Otherwise the operator's label `service` would replace that of the registry's metrics.
      honorLabels: true
      # The alerts take one job for one cluster, and an instance for a member. A pod's address changes at each update.
      relabelings:
        - { targetLabel: job, replacement: {{ printf "%s/%s" .Release.Namespace (include "althing.name" .) | quote }}, action: replace }
        - { targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name], action: replace }
{{- end }}
