# An in-place upgrade to PostgreSQL 18. Apply this file, and when the cluster is ready:
#   kubectl patch dbc orders --type merge -p '{"spec": {"version": "18"}}'
# See docs/cluster/versions.md. The credentials are in secret-s3.yaml.
# First create the Secret orders-backup-key, as in docs/backup/stores.md, "Encryption".
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "17"
  instances: 3
  storage:
    size: 20Gi # at least twice the data
  backup: # required: the upgrade is rehearsed on a restored backup
    stores:
      - name: main
        s3:
          bucket: example-backups
          region: eu-central-1
          credentials:
            secretName: orders-s3
  upgradeRehearsal: # optional
    storage:
      size: 20Gi
