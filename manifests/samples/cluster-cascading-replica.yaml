# Three instances for high availability and a cascading replica for reports. The fourth instance streams from the
# second, so it adds no load to the primary. It also serves reads through the Service reports-ro.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: reports
spec:
  version: "17"
  instances: 4
  replication:
    cascading:
      - instance: reports-4
        upstream: reports-2
  storage:
    size: 50Gi
