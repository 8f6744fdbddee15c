# A SQLite database whose changes reach S3 within ten seconds, encrypted. See docs/cluster/sqlite.md.
# First create the Secret orders-backup-key, as in docs/backup/stores.md, "Encryption".
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  engine: sqlite
  storage:
    size: 2Gi
  replication:
    syncIntervalMilliseconds: 10000
  backup:
    stores:
      - name: offsite
        s3:
          bucket: example-backups
          credentials:
            secretName: orders-s3
    shipping:
      method: pages
      recoveryWindowDays: 7
---
apiVersion: matriarch.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: orders-nightly
spec:
  cluster: orders
  cron: 0 2 * * *
