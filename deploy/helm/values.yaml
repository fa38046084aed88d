# Number of nodes in the cluster, or in each zone if zones is set. When an upgrade or rollback lowers
# it, the departing nodes hand off their data before their pods are deleted.
replicas: 3

# Number of nodes (per zone, if zones is set) that bootstrap the cluster at installation.
# Do not change this value after installation.
founders: 3

# Container image. Build one with ./scripts/image and push it to a registry that your cluster can reach.
image: registry.example/starling:dev
# Secrets for pulling images, such as [{name: registry}]. The controller and the hook have their own
# ServiceAccounts, so they do not use the pull secrets of the default account.
imagePullSecrets: []

# Keeps a node idle and unready if no restart can help it, instead of letting it restart forever.
waitForOperator: true

storage:
  # To change the size of an installed release, see Enlarge the volumes in docs/operate/kubernetes.md.
  size: 100Gi
  # StorageClass for the data volumes; empty selects the default class. Use a class with
  # volumeBindingMode WaitForFirstConsumer, so that each volume is created where its pod runs.
  class: ""

# Zones to run in (values of topology.kubernetes.io/zone), such as [eu-1a, eu-1b, eu-1c]. Each zone
# gets its own StatefulSet, and replicas are spread across zones. Set this before you install.
zones: []

# Read each node's region and zone from the topology labels of its Kubernetes node, and treat each
# region as a datacenter. Requires Kubernetes 1.35 or later. Cannot be combined with zones.
zoneLabels: false

# For a cluster with one release in each of several Kubernetes clusters. See Several regions in
# docs/operate/kubernetes.md.
region:
  # The datacenter of this release's nodes, also with zones or zoneLabels.
  name: ""
  # Host names, without ports, of the other regions' nodes, such as [starling-eu-nodes.db.svc.eu.local].
  # A release with peers joins their cluster. It never bootstraps a cluster or creates a CA.
  peers: []
  # The other regions' pod networks, which the NetworkPolicy admits, such as [10.1.0.0/16].
  networks: []
  # Whether this release runs the backup CronJobs and may set selfHealing. If you use either with peers,
  # set this to true in one release and to false in the others.
  clusterJobs: null

# With "required", each node needs a machine of its own. With "preferred", nodes share a machine if
# they must, so the loss of that machine can lose data. Use it for test clusters.
antiAffinity: required
# Scheduling constraints for all pods of the release.
nodeSelector: {}
tolerations: []
priorityClassName: ""

# Additional labels for all pods of the release. The chart rejects the labels that it selects pods by.
podLabels: {}
# Fields of the security context of all pods. If it is empty, the user, the group and fsGroup are 65532.
# Otherwise, the chart sets no ID: use {runAsNonRoot: true} if the platform assigns them, as OpenShift
# does. The pods need an fsGroup, from you or the platform, to use their volumes.
podSecurityContext: {}

# Who may read and modify all data without authentication: "private" (every pod or machine with a private IP
# address) or "on" (anyone). The chart needs either this value or TLS, and both while you switch between them.
insecure: ""

tls:
  # Require mutual TLS, with certificates that the controller issues and renews. The CA is kept in the
  # Secret RELEASE-ca, which no pod mounts and which helm uninstall does not delete.
  enabled: false
  # Additional host names and IP addresses for the nodes' certificate, such as a load balancer's.
  hosts: []
  # Name of a Secret with your own certificates, which the nodes mount whole. Setting it enables TLS.
  # It needs ca.crt and either tls.crt and tls.key for the URI starling://CLUSTER/node/*, or the files
  # of starling cert init. For serviceMonitor, tls.crt must list the name RELEASE.NAMESPACE.svc.
  secret: ""
  # Name of a Secret with ca.crt and a certificate for starling://CLUSTER/user/admin, which the scaling,
  # provisioning, self-healing and drill Jobs mount. Empty selects tls.secret.
  adminSecret: ""

# Let applications connect without a secret. This requires TLS and the controller. See
# docs/operate/kubernetes.md.
identity:
  # Accept the tokens of this Kubernetes cluster's service accounts. The account NAME in any namespace NS
  # is the user k8s.NS.NAME, who is refused until it has a grant or a role.
  kubernetes: false
  # Existing namespaces that get a ConfigMap RELEASE-ca with ca.crt, such as [shop]. With tls.secret, this
  # lets the controller read that Secret.
  namespaces: []

# Commands that a Job runs as admin at each installation, upgrade and rollback, such as
# [bucket create notes --conflict lww, user grant k8s.shop.web read write --bucket notes]. A line starts with
# bucket create, bucket alter, bucket defaults, bucket limit, index create, user grant or user quota.
# Deleting a line undoes nothing, and helm rollback runs the lines of the earlier revision again.
provision: []

# Encrypt the nodes' volumes. Before you set or change these values for an installed release, see
# docs/operate/encryption.md.
encryption:
  # Name of an existing Secret whose entry "key" is a file from starling data-key. Never change the
  # Secret's content: a node that restarts could no longer open its volume.
  secret: ""
  # To change the key, name a new Secret in secret, and the former one here.
  previousSecret: ""

resources:
  requests: {cpu: "1", memory: 1Gi}
  limits: {memory: 1Gi}
# Resources of the Jobs and the backup CronJobs, such as {requests: {cpu: 100m, memory: 256Mi}}.
jobResources: {}

api:
  # Serve the HTTP and DynamoDB APIs on port 7404 of the Service for clients.
  enabled: false
  # Host names, besides the Service's, under which the nodes accept requests without TLS, such as an
  # Ingress's.
  hosts: []

# Additional server settings, such as {cache-bytes: 256MiB}. See docs/reference/configuration.md.
# Quote names such as "01" or "no", which Helm would convert to a number or a boolean.
settings: {}

# Additions to the nodes' pods and to the Service for clients, in Kubernetes syntax.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
podAnnotations: {}
serviceAnnotations: {}

# ServiceAccount of the nodes, such as one that is bound to an IAM role. They need no Kubernetes permissions.
# Empty selects the namespace's default account or, with create, the release name.
serviceAccount:
  name: ""
  create: false
  annotations: {}

# The controller replaces outdated pods, one at a time across all zones.
controller:
  # If false, you must delete outdated pods yourself.
  enabled: true
  # Image for the controller, the hook and the Jobs of selfHealing and provision; empty selects image. Set
  # it if image is a release that lacks their commands.
  image: ""

# Create a ServiceMonitor for the Prometheus Operator.
serviceMonitor:
  enabled: false
  labels: {}
  # Name of a Secret whose key "token" is the token of a user with the view permission. Scraping
  # requires it if TLS is on.
  tokenSecret: ""

# Create a PrometheusRule with Starling's alerts. The rules cover all Starling clusters that a Prometheus
# scrapes, so enable this in only one of their releases.
prometheusRule:
  enabled: false
  # Labels that the ruleSelector of your Prometheus requires.
  labels: {}

# Accepted with either value, because the chart always selects the nodes by name and role. See Selectors in
# docs/operate/kubernetes.md.
strictSelectors: true

# Create a NetworkPolicy that allows only this release's nodes and region.networks to reach the peer and
# gossip ports.
networkPolicy: true

# Run Jobs that add and remove cluster members when replicas changes. If false, run
# starling cluster scale yourself.
scaling: true

# Let the cluster replace or remove dead members by itself. See docs/operate/self-healing.md.
selfHealing:
  # With true or false, a Job turns self-healing on or off at each installation, upgrade and rollback.
  # With null, the chart leaves the setting to starling cluster self-healing; it is off in a new cluster.
  enabled: null
  # How long a member must be dead, from 10s to 30d. Empty keeps the cluster's value, initially 30m.
  delay: ""
  # Replacements and removals in 24 hours, from 1 to 24. Null keeps the cluster's value, initially 3.
  maxPerDay: null
  # With "persistent", a second pod that starts on an empty volume within 24 hours waits for you. Choose
  # "ephemeral" if you routinely replace machines with local volumes. Empty keeps the cluster's value,
  # which is persistent in a new cluster.
  disks: ""

backup:
  # S3 location of the backup archive, such as s3://backup/prod; empty disables this section. Create
  # the archive with starling backup init, and run starling backup enable after installation.
  # To encrypt uploads with a KMS key, append ?sse=aws:kms&sse-kms-key-id=ARN.
  archive: ""
  # Name of a Secret that contains the archive key and, for static credentials, an AWS credentials file:
  # kubectl create secret generic starling-backup --from-file=key=starling.key --from-file=credentials=s3.ini
  secret: ""
  # Source of S3 credentials: static (the Secret), web-identity, container or instance.
  credentialsSource: static
  # Also trust the CA certificate that the Secret contains under the name ca.crt.
  privateCA: false

  # Secret and ServiceAccount for the prune and verify CronJobs. Pruning needs permission to delete
  # objects, which the nodes should not have. Empty selects the value that the nodes use.
  maintenanceSecret: ""
  maintenanceServiceAccount: ""
  # Retention period for point-in-time recovery.
  keep: 7d
  # How long each prune locks the retained objects, such as 14d; empty extends no locks. This requires
  # a bucket with object lock. To lock new objects too, set settings.archive-lock.
  lock: ""
  # The bucket that the restore drill restores. Choose one that holds real data.
  drillBucket: default
  # Schedules in cron format; an empty schedule omits that CronJob.
  pruneSchedule: "0 3 * * *"
  verifySchedule: "0 15 * * *"
  drillSchedule: "0 5 * * 0"
