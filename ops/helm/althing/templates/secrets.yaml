{{- /* Each is made once, and then copied from the cluster. `helm uninstall` keeps them, as it keeps the volumes that need them. */}}
{{- $name := include "althing.name" . }}
{{- if include "althing.generatesRoot" . }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-root
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "althing.labels" . | nindent 4 }}
  annotations: { helm.sh/resource-policy: keep }
data:
  {{- with lookup "v1" "Secret" .Release.Namespace (printf "%s-root" $name) }}
  {{- toYaml .data | nindent 2 }}
  {{- else }}
  {{- if lookup "v1" "ConfigMap" .Release.Namespace $name }}
    {{- fail (printf "the Secret %s-root does not exist, and a running cluster would not take a new password from it: name your own in root.secretName, or set root.generate: false" $name) }}
  {{- end }}
  {{- $password := randAlphaNum 32 }}
  user: {{ printf "root:%s" $password | b64enc }}
  hash: {{ htpasswd "root" $password | trimPrefix "root:" | b64enc }}
  {{- end }}
{{- end }}
{{- if include "althing.generatesPeerTls" . }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-peer-tls
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "althing.labels" . | nindent 4 }}
  annotations: { helm.sh/resource-policy: keep }
data:
  {{- with lookup "v1" "Secret" .Release.Namespace (printf "%s-peer-tls" $name) }}
  {{- toYaml .data | nindent 2 }}
  {{- else }}
  {{- /* The CA's key is stored nowhere, so nobody can issue another member's certificate. */}}
  {{- $days := 3650 }}
  {{- $authority := genCA "althing-peer-ca" $days }}
  {{- $member := genSignedCert "althing-member" nil (list (printf "*.%s" (include "althing.domain" .))) $days $authority }}
  ca.crt: {{ b64enc $authority.Cert }}
  tls.crt: {{ b64enc $member.Cert }}
  tls.key: {{ b64enc $member.Key }}
  {{- end }}
{{- end }}
