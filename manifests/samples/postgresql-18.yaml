# A cluster of PostgreSQL 18. It needs the image postgres-18; see docs/cluster/versions.md.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "18"
  instances: 3
  storage:
    size: 10Gi
  parameters:
    io_workers: "4"
