# Backups that cannot be destroyed from inside this Kubernetes cluster. The bucket locks every object, and only the
# retention and WAL expiry Jobs get credentials that can delete. The bucket must have been created with object lock.
# Lock objects for longer than retention keeps them, and add a lifecycle rule for noncurrent versions. See
# docs/backup/stores.md, "S3 permissions", for what each identity needs.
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
      - name: main
        s3:
          bucket: backups-locked
          region: eu-central-1
          credentials:
            secretName: orders-s3-write
          deleteCredentials:
            secretName: orders-s3-delete
          objectLock:
            mode: Compliance
            days: 45
          # Only if the bucket's policy requires encryption headers.
          serverSideEncryption:
            kmsKeyId: alias/orders-backups
    walArchive:
      store: main
      recoveryWindowDays: 30
