# docs/operating/kubernetes.md explains these values. values.schema.json refuses any others.

image:
  # Required: where you pushed the image that `cargo xtask package` writes.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# The number of pods. Run `althing members add` before raising it, and `althing members remove` before lowering it.
replicas: 3

# How many pods bootstrap the cluster. The others join it, and with 0 every pod that has no data joins.
# Unset, it is `replicas` at the installation, and `helm upgrade` remembers it. Set it if you deploy the output of `helm template`.
initialMembers: null

clusterDomain: cluster.local

storage:
  # Unset, an installation gets three times the quota plus 1 GiB for each keyspace: `default`, `system` and those in `ports`.
  # With the default quota that is 7Gi each. `helm upgrade` keeps the installed size. Under `helm template` it is 10Gi, so set it.
  size: ""
  # Default: the cluster's default class. "-" asks for volumes without a class.
  className: ""

zones:
  # Leave a pod pending instead of spreading the pods unevenly. Needs the label topology.kubernetes.io/zone on the nodes.
  requireSpread: false
  # The zone of pod 0, pod 1 and so on. Needed only where Kubernetes does not copy a node's zone label to its pods (before 1.35).
  byPod: []

# Never put two members on one node. Turn it off for a trial on a single node.
oneMemberPerNode: true

# Ports of built-in services (redis, memcached, zookeeper, dns, gateway, gossip) and of your own keyspaces:
#   redis: { port: 6379 }
#   events: { port: 2479, tls: false, auth: none }
# Without `tls`, a port has the TLS of tls.client, except for dns, gateway and gossip. `auth: none` lets its clients in without a login.
ports: {}

# The Service for clients.
service:
  # ClusterIP, NodePort or LoadBalancer. Default: ClusterIP.
  type: ""
  annotations: {}

# Lets only members reach the peer port, and only those listed here the other ports. Needs a network plugin that enforces policies.
networkPolicy:
  enabled: false
  # Entries of a NetworkPolicy's `from`, for the client ports and gossip. An empty list admits nobody. Default: this namespace's pods.
  clients:
    - podSelector: {}
  # The same for the port `metrics`. Default: the pods of all namespaces.
  monitoring:
    - namespaceSelector: {}

# Needs the Prometheus Operator.
serviceMonitor:
  enabled: false
  # The labels by which your Prometheus selects ServiceMonitors.
  labels: {}

# Secrets with tls.crt, tls.key and ca.crt, as cert-manager writes them.
tls:
  client:
    secretName: ""
    # Accept only clients with a certificate that ca.crt signed.
    requireCertificates: false
  peer:
    secretName: ""
    # Without secretName, a new installation gets the Secret NAME-peer-tls, from a CA of its own. With false, members talk in plain text.
    generate: null

# The user root. A new cluster has authentication on from its first start.
root:
  # A Secret whose entry `user` is root:PASSWORD, and whose entry `hash` is the bcrypt hash of that password.
  secretName: ""
  # Without secretName, a new installation gets the Secret NAME-root, with a random password. With false, authentication starts off.
  generate: null

# A Secret whose entry `key` is the file for --encryption-key-file.
encryption:
  secretName: ""

# A Secret whose entry `key` is the file for --gossip-key-file.
gossip:
  secretName: ""

# docs/operating/recovery.md explains these.
backup:
  # s3://BUCKET/PREFIX. Add its endpoint to the flag allow-outbound.
  to: ""
  # Archive every write, so that any second can be restored.
  continuous: false
  # A Secret whose entries become variables: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION, AWS_ENDPOINT_URL.
  secretName: ""
  # Pods with empty volumes that found a cluster start with the newest moment of this destination.
  restoreFrom: ""

# An existing ServiceAccount, for a cloud role in place of backup.secretName. Add its credential service (STS) to allow-outbound.
serviceAccountName: ""

# Further flags of `althing serve`, without the dashes.
flags:
  auto-compaction-retention: 1h

# Further variables of the container, as Kubernetes writes them:
#   - { name: AWS_REGION, value: eu-central-1 }
env: []

# Further volumes of the pod, and their mounts in the container, for files that `flags` names:
#   extraVolumes: [{ name: store-ca, configMap: { name: store-ca } }]
#   extraVolumeMounts: [{ name: store-ca, mountPath: /etc/althing/store-ca, readOnly: true }]
extraVolumes: []
extraVolumeMounts: []

# How long a member may take to open its data before it is restarted.
startupTimeoutSeconds: 600

# How long an update waits after a pod is ready.
minReadySeconds: 30

# How long a pod that is told to stop waits for `althing members can-stop`; 0 skips the check.
stopWaitSeconds: 120

# How long a pod then goes on serving while it reports "not ready", so that Services and load balancers drop it first.
shutdownDelaySeconds: 5

# A Secret whose entry `user` is NAME:PASSWORD. With authentication on, that check logs in with it, and so do commands run in a pod.
# Default: the Secret of `root`.
login:
  secretName: ""

# A member sizes its budgets by its memory limit. In production, set limits.memory, and request as much.
resources:
  requests: { cpu: 250m, memory: 512Mi }

# The memory limit if `resources` has none; "" sets none. It applies only to a cluster that `helm install` created without data,
# and not to one that a chart up to 0.4.0 installed, nor under `helm template`.
defaultMemoryLimit: 4Gi

# On OpenShift, which assigns them, set the three ids to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }

podAnnotations: {}
podLabels: {}
nodeSelector: {}
# The rule of oneMemberPerNode is added to these.
affinity: {}
tolerations: []
priorityClassName: ""
