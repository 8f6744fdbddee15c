# A WAL archive in Garage, which has no conditional writes. Backblaze B2 needs the same opt-in. The credentials are in
# secret-s3.yaml. See docs/backup/stores.md for the risk that this accepts.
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
      - name: garage
        s3:
          bucket: example-backups
          region: garage
          endpoint: http://garage.storage:3900
          credentials:
            secretName: orders-s3
    walArchive: # requires regular physical backups; see schedule-incremental.yaml
      store: garage
      conditionalWrites: optional # never run two copies of this cluster with the same bucket and prefix
