{{- if (.Values.networkPolicy).enabled }}
{{- /* `helm upgrade --reuse-values` brings the defaults of the earlier chart, which may have none for these. */}}
{{- $clients := dig "clients" (list (dict "podSelector" dict)) .Values.networkPolicy }}
{{- $monitoring := dig "monitoring" (list (dict "namespaceSelector" dict)) .Values.networkPolicy }}
# Only incoming connections are limited. The flag allow-outbound says where members may connect.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "althing.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "althing.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "althing.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "althing.selector" . | nindent 14 }}
    {{- /* A rule with an empty `from` would admit everybody, so it is left out. */}}
    {{- with $clients }}
    - from: {{- toYaml . | nindent 8 }}
      ports:
        {{- range include "althing.clientPorts" $ | fromYamlArray }}
        - { port: {{ int .port }}, protocol: {{ .protocol | default "TCP" }} }
        {{- end }}
        {{- with ($.Values.ports).gossip }}
        - { port: {{ .port }}, protocol: TCP }
        - { port: {{ .port }}, protocol: UDP }
        {{- end }}
        {{- range $addresses := pick (default dict $.Values.flags) "gateway-tcp" "listen-client-http-urls" }}
        {{- range regexFindAll ":[0-9]+(,|$)" (toString $addresses | nospace) -1 }}
        - { port: {{ trimAll ":," . }}, protocol: TCP }
        {{- end }}
        {{- end }}
    {{- end }}
    {{- with $monitoring }}
    - from: {{- toYaml . | nindent 8 }}
      ports:
        - { port: 2381, protocol: TCP }
    {{- end }}
{{- end }}
