# Backups and WAL archiving to S3 without access keys. On EKS, the Pods assume the IAM role named in the annotation. For
# the trust policy and other clouds, see docs/backup/stores.md, "IAM roles instead of keys".
# First create the Secret orders-backup-key, as in docs/backup/stores.md, "Encryption".
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "17"
  instances: 3
  storage:
    size: 10Gi
  serviceAccountAnnotations:
    eks.amazonaws.com/role-arn: arn:aws:iam::123456789012:role/orders-backups
  backup:
    stores:
      - name: offsite
        s3:
          bucket: example-backups
          region: eu-central-1
    walArchive:
      store: offsite
