# A replica cluster that follows `orders` from another site. It is read-only until it is promoted. The Secret is a copy
# of the source's `orders-replica-tls`. See docs/backup/second-site.md.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders-dr
spec:
  version: "17"
  instances: 2
  replica:
    enabled: true
    source:
      host: orders-rw.prod.svc
      secret:
        name: orders-replica-tls
  storage:
    size: 50Gi
