# Asynchronous replication. Commits do not wait for a replica, so they are fast over long distances, but a failover can
# lose the newest writes. Failover starts after 15 seconds, and the PossibleLoss condition reports what is known to be
# missing. See docs/cluster/failover.md.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "17"
  instances: 3
  replication:
    sync:
      mode: async
  storage:
    size: 50Gi
