# A single instance for development. There is no failover: after a crash, the instance restarts.
# Its backups go to a volume. They protect against mistakes, but not against losing the Kubernetes cluster.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "17"
  instances: 1
  storage:
    size: 1Gi
  resources:
    requests:
      cpu: 100m
      memory: 256Mi
  backup:
    stores:
      - name: volume
        local:
          size: 2Gi
  deletionPolicy: Delete
---
apiVersion: matriarch.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: orders-nightly
spec:
  cluster: orders
  cron: 0 1 * * *
  retention:
    count: 3
