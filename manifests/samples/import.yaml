# Brings a live database from a hosting provider into the empty cluster `orders`. See docs/cluster/import.md.
#   kubectl create secret generic old-database --from-file=uri --from-file=ca.crt
#   kubectl wait --for=condition=Ready import/orders --timeout=1h
apiVersion: matriarch.dev/v1alpha1
kind: Import
metadata:
  name: orders
spec:
  cluster: orders
  source: {secretName: old-database}
  stage: Following # then CutOver, and at last Finished
  maxRetainedWal: 10Gi # must fit on the source's disk
  # Where the source's server reaches the Service orders-rw. Without such an address, set `enabled: false`.
  rollback: {host: orders.db.example.com}
