# Physical backups read the instance's volume instead of a connection, which is faster and costs the instance no CPU.
# The storage must allow a second Pod on the same node to mount the volume read-only.
# First create the Secret orders-backup-key, as in docs/backup/stores.md, "Encryption".
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "17"
  instances: 3
  storage:
    size: 500Gi
  backup:
    readFrom: volume
    stores:
      - name: s3
        s3:
          bucket: example-backups
          region: eu-central-1
          credentials: {secretName: orders-s3}
