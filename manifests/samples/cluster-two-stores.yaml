# Two stores with separate keys, so that a lost or stolen key affects only one of them. The store `far` has a write-only
# key (see secret-backup-key.yaml), so its backups cannot be read from this Kubernetes cluster. WAL goes to `near`,
# because the archiver must be able to read what it wrote.
# First create the Secret orders-backup-key, as in docs/backup/stores.md, "Encryption".
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "17"
  instances: 3
  storage:
    size: 20Gi
  backup:
    stores:
      - name: near
        s3:
          bucket: backups-here
          region: eu-central-1
          credentials:
            secretName: orders-s3
      - name: far
        s3:
          bucket: backups-elsewhere
          region: eu-north-1
          credentials:
            secretName: orders-s3-far
        encryption:
          keySecret:
            name: orders-writer
    walArchive:
      store: near
---
# Each store has its own schedules and retention.
apiVersion: matriarch.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: orders-near
spec:
  cluster: orders
  store: near
  cron: "0 2 * * *"
  method: physical
  retention:
    days: 14
---
apiVersion: matriarch.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: orders-far
spec:
  cluster: orders
  store: far
  cron: "0 4 * * 0"
  retention:
    days: 90
