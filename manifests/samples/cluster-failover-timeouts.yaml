# A cluster on virtual machines and disks that can pause for half a minute. A crash still fails over at once.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "17"
  instances: 3
  failover:
    silenceTimeout: 35s
    stallTimeout: 1m
  storage:
    size: 10Gi
