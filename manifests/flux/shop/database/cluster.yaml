# Add the Secrets shop-s3 and shop-encryption to this folder, encrypted or as references to your secret manager.
# manifests/samples/cluster-production.yaml adds resources, a pooler and restore drills.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: shop
spec:
  version: "17"
  instances: 3
  storage:
    size: 2Gi
  bootstrap:
    # Restores the data if the volumes are lost. Change this to Required after the first backup.
    fromStore: IfPresent
  backup:
    stores:
      - name: s3
        s3:
          endpoint: ${BACKUP_ENDPOINT}
          bucket: ${BACKUP_BUCKET}
          prefix: ${BACKUP_PREFIX}
          credentials: {secretName: shop-s3}
    walArchive: {store: s3}
    encryption:
      keySecret: {name: shop-encryption}
  # Pruning keeps the volumes, and reverting the commit starts the cluster on them again.
  deletionPolicy: Retain
---
apiVersion: matriarch.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: shop-nightly
spec:
  cluster: shop
  method: physical
  cron: 0 1 * * *
  retention: {days: 14}
