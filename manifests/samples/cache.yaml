# A database with a Valkey cache. The Secret orders-cache has REDIS_URL and ca.crt. See docs/advanced/search.md.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "17"
  instances: 1
  storage:
    size: 1Gi
  cache:
    memory: 256Mi
