# Two instances. With `preferred` (the default for two instances), the primary keeps accepting writes when its replica
# is lost, and reports SyncDegraded. With `required`, commits wait until the replica is back.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "17"
  instances: 2
  replication:
    sync:
      durability: preferred
  storage:
    size: 10Gi
