# A production cluster with five instances in three zones. A commit is acknowledged once two replicas have it. Backups
# go to S3, encrypted with your own key. The Secrets are in secret-s3.yaml and secret-backup-key.yaml.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "17"
  instances: 5
  replication:
    sync:
      # If fewer than two of the four replicas are available, commits wait.
      number: 2
      durability: required
    # When several replicas have the same data, prefer these two as the primary.
    priorities:
      - instance: orders-1
        priority: 200
      - instance: orders-2
        priority: 200
  storage:
    # The size can grow at any time but cannot shrink. The storage class cannot change.
    size: 200Gi
    storageClassName: fast
  resources:
    requests:
      cpu: 4
      memory: 16Gi
    limits:
      memory: 16Gi
  scheduling:
    nodeSelector:
      workload: database
    tolerations:
      - key: workload
        operator: Equal
        value: database
        effect: NoSchedule
    spread:
      - topologyKey: kubernetes.io/hostname
        rule: required
      - topologyKey: topology.kubernetes.io/zone
  parameters:
    max_connections: 300
    work_mem: 32MB
    # Quote fractions and words such as `on`, which YAML would read as a boolean.
    log_checkpoints: "on"
    random_page_cost: "1.1"
    shared_preload_libraries: pg_stat_statements
  bootstrap:
    database: orders
    owner: orders
    # If this cluster is ever lost, applying this file again restores it from the store. Change this to Required after
    # the first backup, so that a wrong bucket or prefix can never give an empty database.
    fromStore: IfPresent
  backup:
    stores:
      # The first store is the default for backups.
      - name: s3
        s3:
          bucket: example-backups
          prefix: postgresql
          region: eu-central-1
          credentials:
            secretName: orders-s3
    # Allows point-in-time recovery from two weeks ago up to the last minute. Use it with schedule-incremental.yaml.
    walArchive:
      store: s3
      recoveryWindowDays: 14
    encryption:
      keySecret:
        name: orders-encryption
        key: key
  # Keep the volumes, credentials and keys if this resource is deleted by mistake or by a GitOps tool.
  deletionPolicy: Retain
