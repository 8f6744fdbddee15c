# A single instance for development. There is no failover: after a crash, the instance restarts.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: dev
spec:
  version: "17"
  instances: 1
  storage:
    size: 1Gi
  resources:
    requests:
      cpu: 100m
      memory: 256Mi
  deletionPolicy: Delete
