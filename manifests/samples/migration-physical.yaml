# For a large database. Any full backup and the rehearsal come first, so the application is stopped only for an
# incremental backup and the deploy. A rollback to that backup restores the whole cluster.
apiVersion: matriarch.dev/v1alpha1
kind: Migration
metadata:
  name: ledger
spec:
  cluster: orders
  source:
    image:
      name: registry.example/ledger:3.1
  backup:
    method: physical
  rehearsal:
    storage: {storageClassName: standard}
  applicationSelector:
    matchLabels: {app: ledger}
