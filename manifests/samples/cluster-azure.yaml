# Backups and WAL archiving to Azure Blob Storage. The credential is in secret-azure.yaml. See docs/backup/stores.md, "Azure
# Blob Storage", for workload identity and limits.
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
      - name: azure
        azure:
          account: acmebackups
          container: databases
          credentials:
            secretName: orders-azure
    walArchive:
      store: azure
      recoveryWindowDays: 14 # requires regular physical backups; see schedule-incremental.yaml
