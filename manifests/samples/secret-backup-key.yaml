# The backup encryption key: 32 random bytes in base64, for example from `openssl rand -base64 32`. Backups cannot be
# read without it, so keep a copy outside this Kubernetes cluster. A cluster with a bucket waits for the Secret that
# its keySecret names, or else for `<cluster>-backup-key`.
apiVersion: v1
kind: Secret
metadata:
  name: orders-backup-key
stringData:
  key: fill-in-the-output-of-openssl-rand-base64-32
---
# A write-only (public) key. Reading its backups requires the private key, which stays outside Kubernetes.
#   matriarch keys make --private offline.key --public writer.pub
#   kubectl create secret generic orders-writer --from-file=key=writer.pub
apiVersion: v1
kind: Secret
metadata:
  name: orders-writer
stringData:
  key: fill-in-the-content-of-writer.pub
