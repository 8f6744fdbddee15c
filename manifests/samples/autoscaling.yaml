# A cluster whose volumes and read replicas follow its use. See docs/cluster/operate.md.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "17"
  instances: 3 # the minimum
  storage:
    size: 10Gi # the initial size
  autoscaling:
    storage:
      maxSize: 200Gi
    replicas:
      maxInstances: 6
      connectionsPerReplica: 50
    resources: Recommend
