# The bucket for backups and WAL. See docs/backup/stores.md.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: codepal
spec:
  backup:
    stores:
      - name: offsite
        s3:
          credentials: {secretName: codepal-s3}
          # Add `bucket` and `region` here, and `endpoint` unless the bucket is at Amazon.
