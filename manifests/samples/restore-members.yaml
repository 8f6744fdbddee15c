# Restore a whole sharded or multi-primary cluster from its store and its key alone. See docs/advanced/members.md.
# The store has the cluster's spec, but not its BackupSchedules, so apply those again.
apiVersion: matriarch.dev/v1alpha1
kind: Restore
metadata:
  name: orders-members
spec:
  source:
    store:
      s3:
        bucket: example-backups
        prefix: postgresql
        credentials:
          secretName: orders-s3
      parent: prod/orders # the former namespace and name
      keySecret:
        name: orders-backup-key
  # Default: the latest restore point.
  # recoveryTarget: {time: "2026-03-01T14:05:00Z"}
  target:
    cluster: orders
