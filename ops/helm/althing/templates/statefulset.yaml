{{- include "althing.validate" . }}
{{- $name := include "althing.name" . }}
{{- $clientScheme := include "althing.clientScheme" . }}
{{- $clientUrl := printf "%s://$(POD_NAME).%s:2379" $clientScheme (include "althing.domain" .) }}
{{- /* With fewer than three members the answer is always no. */}}
{{- $stopWait := ge (int .Values.replicas) 3 | ternary (int .Values.stopWaitSeconds) 0 }}
{{- $secrets := include "althing.secrets" . | fromYaml -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "althing.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-members
  replicas: {{ .Values.replicas }}
  # No member is ready without a quorum, so the pods cannot start one after another. Updates still replace one at a time.
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.minReadySeconds }}
  selector:
    matchLabels: {{- include "althing.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "althing.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      terminationGracePeriodSeconds: {{ add $stopWait (int .Values.shutdownDelaySeconds) 30 }}
      automountServiceAccountToken: false
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      # A Service named etcd would add ETCD_* variables, which are settings of `althing serve`.
      enableServiceLinks: false
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with include "althing.affinity" . | fromYaml }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.zones.requireSpread | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector:
            matchLabels: {{- include "althing.selector" . | nindent 14 }}
      containers:
        - name: althing
          image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - serve
            - --name=$(POD_NAME)
            - --config-file=/etc/althing/members/$(POD_NAME).yaml
            - --data-dir=/var/lib/althing/data
            - --initial-cluster-token={{ $name }}.{{ .Release.Namespace }}
            - --listen-client-urls={{ $clientScheme }}://0.0.0.0:2379
            - --advertise-client-urls={{ $clientUrl }}
            - --listen-peer-urls={{ include "althing.peerScheme" . }}://0.0.0.0:2380
            - --initial-advertise-peer-urls={{ include "althing.peerUrl" (list . "$(POD_NAME)") }}
            # The kubelet has no client certificate, so the probes need a port without TLS.
            - --listen-metrics-urls=http://0.0.0.0:2381
            {{- range $port, $listener := .Values.ports }}
            - --listen={{ $port }}={{ include "althing.listenAddress" $listener }}
            {{- end }}
            {{- if .Values.tls.client.secretName }}
            - --cert-file=/etc/althing/client-tls/tls.crt
            - --key-file=/etc/althing/client-tls/tls.key
            {{- end }}
            {{- if .Values.tls.client.requireCertificates }}
            - --trusted-ca-file=/etc/althing/client-tls/ca.crt
            - --client-cert-auth
            {{- end }}
            {{- if $secrets.root }}
            - --initial-root-hash-file=/etc/althing/root/hash
            {{- end }}
            {{- if include "althing.peerSecret" . }}
            - --peer-cert-file=/etc/althing/peer-tls/tls.crt
            - --peer-key-file=/etc/althing/peer-tls/tls.key
            - --peer-trusted-ca-file=/etc/althing/peer-tls/ca.crt
            - --peer-client-cert-auth
            {{- end }}
            {{- if .Values.encryption.secretName }}
            - --encryption-key-file=/etc/althing/encryption/key
            {{- end }}
            {{- if .Values.gossip.secretName }}
            - --gossip-key-file=/etc/althing/gossip/key
            {{- end }}
            {{- with (.Values.backup).to }}
            - {{ printf "--backup-to=%s" . | quote }}
            {{- end }}
            {{- if (.Values.backup).continuous }}
            - --backup-continuous
            {{- end }}
            {{- with (.Values.backup).restoreFrom }}
            - {{ printf "--restore-from=%s" . | quote }}
            {{- end }}
            {{- range $flag, $value := .Values.flags }}
            {{- /* Helm would print a large number with an exponent, and Kubernetes would expand $(NAME). */}}
            {{- $text := kindIs "float64" $value | ternary (int64 $value) $value | toString | replace "$" "$$" }}
            - {{ printf "--%s=%s" $flag $text | quote }}
            {{- end }}
          {{- with (.Values.backup).secretName }}
          envFrom:
            - secretRef: { name: {{ quote . }} }
          {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            # Kubernetes copies this label from the node when it schedules the pod. Without it the variable is empty: no zone.
            - name: ETCD_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            {{- with int .Values.shutdownDelaySeconds }}
            # Not a flag, which the image of an earlier release would refuse.
            - name: ETCD_SHUTDOWN_DELAY
              value: {{ . }}s
            {{- end }}
            # The chart's other variables are for `kubectl exec POD -- althing COMMAND`.
            - name: TMPDIR
              value: /var/lib/althing
            - name: ALTHING_ENDPOINTS
              value: {{ $clientUrl }}
            {{- with include "althing.loginSecret" . }}
            - name: ALTHING_USER
              valueFrom:
                secretKeyRef: { name: {{ quote . }}, key: user }
            {{- end }}
            {{- if .Values.tls.client.secretName }}
            - name: ETCDCTL_CACERT
              value: /etc/althing/client-tls/ca.crt
            {{- end }}
            {{- if .Values.tls.client.requireCertificates }}
            - name: ETCDCTL_CERT
              value: /etc/althing/client-tls/tls.crt
            - name: ETCDCTL_KEY
              value: /etc/althing/client-tls/tls.key
            {{- end }}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - { name: client, containerPort: 2379 }
            - { name: peer, containerPort: 2380 }
            - { name: metrics, containerPort: 2381 }
          # Neither probe may depend on a quorum or on the state. The state cannot be read while a checkpoint replaces it, and a
          # restart would begin that transfer again.
          startupProbe:
            httpGet: { port: metrics, path: "/livez?exclude=serializable_read" }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: {{ div (add .Values.startupTimeoutSeconds 4) 5 }}
          livenessProbe:
            httpGet: { port: metrics, path: "/livez?exclude=serializable_read" }
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          # Three failures take longer than an election.
          readinessProbe:
            httpGet: { port: metrics, path: /readyz }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 3
          {{- if $stopWait }}
          lifecycle:
            preStop:
              exec:
                command: [althing, members, can-stop, --wait={{ $stopWait }}s]
          {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          {{- with include "althing.resources" . | fromYaml }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/althing }
            - { name: members, mountPath: /etc/althing/members, readOnly: true }
            {{- range $volume, $_ := $secrets }}
            - { name: {{ $volume }}, mountPath: /etc/althing/{{ $volume }}, readOnly: true }
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: members
          configMap: { name: {{ $name }} }
        {{- range $volume, $secret := $secrets }}
        - name: {{ $volume }}
          # 288 is 0440.
          secret: { secretName: {{ quote $secret }}, defaultMode: 288 }
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ eq . "-" | ternary "" . | quote }}
        {{- end }}
        resources:
          requests: { storage: {{ include "althing.storageSize" . }} }
