# Controller replicas. One is active, and the other is a warm standby that takes over through leader election.
replicas: 2

image:
  repository: localhost/matriarch/operator
  # Default: the chart's appVersion. A released chart also pins its default images by digest.
  tag: ""
  # For example sha256:0123…. A digest takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

postgres:
  # The image for each PostgreSQL major version. Default: localhost/matriarch/postgres for 17 and
  # localhost/matriarch/postgres-18 for 18, tagged with the chart's appVersion.
  images:
    "17": ""
    "18": ""

citus:
  # The image of PostgreSQL 17 for sharded clusters with `engine: citus`. Default: the one that `make release CITUS=1`
  # published with this chart, unless postgres.images names your own image for 17.
  image: ""

litestream:
  # The image from which SQLite clusters with spec.backup.shipping copy Litestream 0.5.18 or later. It needs `cp`, so
  # the -scratch tags do not work.
  image: docker.io/litestream/litestream:0.5.18

# The only namespace to watch, using a Role. If empty, the operator watches all namespaces, using a ClusterRole.
watchNamespace: ""

# How many clusters have their Pods replaced at the same time after an operator upgrade. The others wait.
updatesAtOnce: 5

crds:
  # Install and upgrade the CRDs with the chart.
  enabled: true
  # Keep the CRDs when the release is uninstalled. Deleting them deletes every cluster.
  keep: true

rbac:
  # Create the operator's Role or ClusterRole, and its binding.
  create: true
  # Add Matriarch's resources to the built-in view, edit and admin roles.
  aggregateClusterRoles: true

admissionPolicies:
  # Create the policies that enforce what RBAC cannot; see docs/cluster/security.md. They are omitted if watchNamespace is set.
  create: true
  # Deny or Warn, when a cluster, DatabaseRole, SearchIndex or Import names a Secret that its author may not read.
  secretReferences: Deny

serviceAccount:
  create: true
  # Default: the release's full name.
  name: ""
  annotations: {}

resources:
  requests:
    cpu: 50m
    memory: 160Mi
  limits:
    memory: 512Mi

podDisruptionBudget:
  # Applies only if there is more than one replica.
  enabled: true

# PodMonitors for the controller, and for all instances and poolers. They need the Prometheus operator's CRDs.
podMonitor:
  enabled: false
  # The labels by which your Prometheus selects PodMonitors.
  labels: {}

# The REST API for backups and restores. It has no permissions of its own and forwards the caller's token to Kubernetes.
web:
  enabled: true
  replicas: 1
  tls:
    # A kubernetes.io/tls Secret in the release's namespace. It is reloaded when it changes. If empty, the API generates
    # a certificate and publishes its CA in the ConfigMap <name>-web-ca.
    secretName: ""
  resources:
    requests:
      cpu: 10m
      memory: 64Mi
    limits:
      memory: 192Mi

priorityClassName: ""
nodeSelector: {}
tolerations: []
affinity: {}
podAnnotations: {}
podLabels: {}

nameOverride: ""
fullnameOverride: ""
