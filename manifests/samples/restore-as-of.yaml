# Restore from a bucket as it was before its backups were deleted or overwritten. The bucket must have versioning
# enabled. The restore does not write to it.
apiVersion: matriarch.dev/v1alpha1
kind: Restore
metadata:
  name: before-the-attack
spec:
  source:
    store:
      s3:
        bucket: backups-locked
        region: eu-central-1
        credentials:
          secretName: orders-s3-read
      cluster: prod/orders-7412345678901234567
      keySecret:
        name: orders-backup-key
      asOf: "2026-03-01T14:05:00Z"
  target:
    cluster: orders-restored # one instance, no backups; see `overrides` in restore-from-store.yaml
