# Three instances for high availability and a delayed replica that stays one hour behind, where data destroyed by
# mistake can still be read. The volumes of all four instances need space for an hour of WAL.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "17"
  instances: 4
  replication:
    delayed:
      - instance: orders-4
        delaySeconds: 3600
  storage:
    size: 50Gi
