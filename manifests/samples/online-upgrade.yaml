# Moves the cluster `orders` to PostgreSQL 18 with a short pause. The new volumes may be smaller.
# See docs/cluster/import.md.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders-v18
spec:
  version: "18"
  instances: 3
  storage: {size: 5Gi}
  pooler: {}
---
apiVersion: matriarch.dev/v1alpha1
kind: Import
metadata:
  name: orders-v18
spec:
  cluster: orders-v18
  source: {cluster: orders}
  stage: Following # then CutOver, and at last Finished
