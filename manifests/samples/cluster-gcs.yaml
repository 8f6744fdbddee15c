# Backups and WAL archiving to Google Cloud Storage. The credentials are in secret-gcs.yaml; omit `credentials` on GKE
# with Workload Identity. See docs/backup/stores.md, "Google Cloud Storage", for features and limits.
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
      - name: google
        gcs:
          bucket: example-backups
          prefix: databases
          credentials:
            secretName: orders-gcs
    walArchive:
      store: google
      recoveryWindowDays: 14 # requires regular physical backups; see schedule-incremental.yaml
