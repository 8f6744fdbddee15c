# A minimal cluster with one primary and two replicas. A commit is acknowledged once two instances have it.
# It has no backups, which `matriarch status` reports as critical.
#   kubectl apply -f smallest.yaml && kubectl wait --for=condition=Ready --timeout=5m dbc/orders
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "17"
  instances: 3
  storage:
    size: 10Gi
