# Three instances for high availability and a cascading replica for reports. The fourth instance streams from the
# second, so it adds no load to the primary. It also serves reads through the Service orders-ro.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "17"
  instances: 4
  replication:
    cascading:
      - instance: orders-4
        upstream: orders-2
  storage:
    size: 50Gi
