# A SQLite database whose changes reach S3 within ten seconds, unencrypted. See docs/local/sqlite.md.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: journal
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
            secretName: s3-credentials
    shipping:
      unencrypted: i-accept-plaintext-backups
      recoveryWindowDays: 7
---
apiVersion: matriarch.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: journal-nightly
spec:
  cluster: journal
  cron: 0 2 * * *
