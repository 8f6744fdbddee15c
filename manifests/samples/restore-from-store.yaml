# Restore from the store and the key alone, when the cluster and its Backup resources are lost. List the backups with:
#   matriarch backups --store s3://example-backups/postgresql
# BackupSchedules are not saved in the store, so apply yours again afterwards.
apiVersion: matriarch.dev/v1alpha1
kind: Restore
metadata:
  name: orders-after-disaster
spec:
  source:
    store:
      s3:
        bucket: example-backups
        prefix: postgresql
        region: eu-central-1
        credentials:
          secretName: orders-s3
      # The source cluster's folder under the prefix. Its latest data is restored, with any archived WAL. To stop
      # at the end of one backup, set `backupId`, and also `method: physical` if it is physical.
      cluster: prod/orders-7523894512345678901
      # Create it from your copy of the key:
      #   kubectl create secret generic orders-backup-key --from-file=key=KEYFILE
      keySecret:
        name: orders-backup-key
  target:
    cluster: orders
    # A logical backup's tables from the database postgres go into another database. Default: postgres_restored.
    # postgresTablesInto: reports
    # The new cluster does not inherit the lost cluster's settings, such as backups. Set them here.
    overrides:
      instances: 3
      storage:
        size: 200Gi
        # Omit the storage class to use the default one.
        # storageClassName: fast
      backup:
        stores: # can be the same store: the new cluster gets its own folder, and uses the key above
          - name: s3
            s3:
              bucket: example-backups
              prefix: postgresql
              region: eu-central-1
              credentials:
                secretName: orders-s3
        walArchive:
          store: s3
