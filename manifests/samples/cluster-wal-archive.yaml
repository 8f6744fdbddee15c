# Continuous WAL archiving. Every change reaches the bucket within a minute, and point-in-time recovery covers the last
# two weeks. The credentials are in secret-s3.yaml. See docs/backup/backups.md for the ArchivingWal and WalExpiry
# conditions and for when WAL is deleted.
# First create the Secret ledger-backup-key, as in docs/backup/stores.md, "Encryption".
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: ledger
spec:
  version: "17"
  instances: 3
  storage:
    size: 20Gi
  backup:
    stores:
      - name: main
        s3:
          bucket: backups
          region: eu-central-1
          credentials:
            secretName: orders-s3
    walArchive:
      store: main
      maxRate: 50Mi # bytes per second, per instance
      recoveryWindowDays: 14 # requires regular physical backups; see schedule-physical.yaml
