# A complete production set-up: three instances, a pooler, encrypted backups with point-in-time recovery, a weekly
# restore drill and maintenance. It fits three nodes with 2 CPUs and 4 GiB each, also during a drill.
# Set the bucket and region, and first create the Secrets of secret-s3.yaml and secret-backup-key.yaml.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "17"
  # A commit is acknowledged once a replica has it.
  instances: 3
  storage:
    size: 20Gi
  # PostgreSQL's memory settings follow the limit. On larger nodes, raise both values.
  resources:
    requests: {cpu: 500m, memory: 1536Mi}
    limits: {memory: 1536Mi}
  scheduling:
    spread:
      - {topologyKey: kubernetes.io/hostname, rule: required}
      - {topologyKey: topology.kubernetes.io/zone}
    nodeAffinity:
      # Avoids Karpenter's spot nodes. Use your platform's label.
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
          - matchExpressions: [{key: karpenter.sh/capacity-type, operator: NotIn, values: [spot]}]
  parameters:
    random_page_cost: 1.1
    # Also applies to the pooler. Remove it if a client supports only TLS 1.2.
    ssl_min_protocol_version: TLSv1.3
  # Applications connect with `pooler-uri` from the Secret orders-app.
  pooler:
    instances: 2
    maxConnections: 20
    parameters:
      idle_transaction_timeout: 600
  bootstrap:
    # If this cluster is ever lost, applying this file again restores it from the store. Change this to Required after
    # the first backup, so that a wrong bucket or prefix can never give an empty database.
    fromStore: IfPresent
  backup:
    stores:
      - name: s3
        s3:
          bucket: example-backups
          prefix: postgresql
          region: eu-central-1
          credentials: {secretName: orders-s3}
    # Allows point-in-time recovery from two weeks ago up to the last minute.
    walArchive: {store: s3, recoveryWindowDays: 14}
    encryption:
      keySecret: {name: orders-backup-key, key: key}
  # Keep the volumes, credentials and keys if this resource is deleted by mistake or by a GitOps tool.
  deletionPolicy: Retain
---
# The first backup starts at once. Times are in UTC.
apiVersion: matriarch.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: orders-nightly
spec:
  cluster: orders
  method: physical
  cron: 0 1 * * *
  retention: {days: 14}
  # Restores the newest backup every Sunday, and checks it. schedule-drill.yaml adds queries of your own.
  drill:
    cron: 0 6 * * 0
---
apiVersion: matriarch.dev/v1alpha1
kind: MaintenanceSchedule
metadata:
  name: orders
spec:
  cluster: orders
  window: {start: "02:00", hours: 3}
