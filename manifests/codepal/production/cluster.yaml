# A primary, two replicas and a pool, small enough for a laptop. manifests/samples/cluster-production.yaml shows the
# resources and the placement for real nodes.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: codepal
spec:
  version: "17"
  instances: 3
  pooler: # These are the defaults.
    minConnections: 2
    maxConnections: 10
    acquireTimeoutMilliseconds: 30000
    connectTimeoutMilliseconds: 30000
    idleTimeoutMilliseconds: 30000
  backup:
    walArchive: {store: offsite, recoveryWindowDays: 14}
  # Keeps the volumes, credentials and keys if this resource is deleted by mistake.
  deletionPolicy: Retain
