# Credentials for the bucket; see docs/backup/stores.md, "S3 permissions". Fill them in, and either keep this Secret out of Git
# or encrypt it.
apiVersion: v1
kind: Secret
metadata:
  name: orders-s3
stringData:
  ACCESS_KEY_ID: fill-in
  SECRET_ACCESS_KEY: fill-in
