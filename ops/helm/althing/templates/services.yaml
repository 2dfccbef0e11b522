# Clients: only the members that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "althing.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "althing.labels" . | nindent 4 }}
  {{- with (.Values.service).annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with (.Values.service).type }}
  type: {{ . }}
  {{- end }}
  selector: {{- include "althing.selector" . | nindent 4 }}
  ports: {{- include "althing.clientPorts" . | nindent 4 }}
---
# A DNS name for each pod.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "althing.name" . }}-members
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "althing.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # A member is not ready until it has reached its peers, so their names must resolve before they are ready.
  publishNotReadyAddresses: true
  selector: {{- include "althing.selector" . | nindent 4 }}
  ports:
    - { name: peer, port: 2380 }
    - { name: metrics, port: 2381 }
    {{- include "althing.clientPorts" . | nindent 4 }}
