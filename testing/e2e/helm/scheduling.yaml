# The values that only pass through to Kubernetes. This variant is validated, and not started.
replicas: 1
oneMemberPerNode: false
image: { tag: "1.0", pullPolicy: Always, pullSecrets: [registry] }
storage: { size: 1.5Ti, className: "-" }
clusterDomain: example.test
resources:
  limits: { memory: 8Gi }
podSecurityContext: { runAsUser: null, runAsGroup: null, fsGroup: null }
podAnnotations: { prometheus.io/port: "2381" }
podLabels: { team: storage }
service: { type: LoadBalancer, annotations: { example.test/internal: "true" } }
networkPolicy:
  enabled: true
  clients: [{ ipBlock: { cidr: 10.0.1.0/24 } }, { podSelector: { matchLabels: { app: shop } } }]
  monitoring: []
nodeSelector: { disk: nvme }
tolerations: [{ key: dedicated, operator: Exists }]
priorityClassName: system-cluster-critical
