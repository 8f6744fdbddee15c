# A replica cluster that follows `orders` from another site and needs access only to its bucket. `orders` must archive
# its WAL and take physical backups to that store. The Secret `orders-backup-key` is a copy of the source's. If you set
# `host` and `secret` as well as `archive`, the cluster streams from the source and falls back to the archive. See
# docs/backup/second-site.md.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders-far
spec:
  version: "17"
  instances: 2
  replica:
    enabled: true
    source:
      archive:
        s3:
          bucket: example-backups
          prefix: postgresql
          region: eu-central-1
          credentials:
            secretName: orders-s3
        cluster: prod/orders-7412345678901234567
        keySecret:
          name: orders-backup-key
  storage:
    size: 50Gi
