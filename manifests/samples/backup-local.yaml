# Backups to a volume in the same Kubernetes cluster. They protect against mistakes, but not against losing the
# Kubernetes cluster.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: ledger
spec:
  version: "17"
  instances: 3
  storage:
    size: 10Gi
  backup:
    stores:
      - name: volume
        local:
          size: 30Gi
---
apiVersion: matriarch.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: ledger-hourly
spec:
  cluster: ledger
  cron: 15 * * * *
  retention:
    count: 48
