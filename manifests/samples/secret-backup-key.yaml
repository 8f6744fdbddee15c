# The backup encryption key: 32 random bytes in base64, for example from `openssl rand -base64 32`. Backups cannot be
# read without it, so keep a copy outside this Kubernetes cluster. If a cluster's spec names no key, the operator
# generates one in the Secret `<cluster>-backup-key`.
apiVersion: v1
kind: Secret
metadata:
  name: orders-encryption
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
