# The values that are added to the chart's own lists. This variant is validated, and not started.
env:
  - { name: AWS_REGION, value: eu-central-1 }
  - name: AWS_SECRET_ACCESS_KEY
    valueFrom:
      secretKeyRef: { name: store, key: secret }
extraVolumes:
  - { name: store-ca, configMap: { name: store-ca } }
extraVolumeMounts:
  - { name: store-ca, mountPath: /etc/althing/store-ca, readOnly: true }
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms:
        - matchExpressions: [{ key: disk, operator: Exists }]
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      - { topologyKey: example.test/rack, labelSelector: { matchLabels: { app: batch } } }
