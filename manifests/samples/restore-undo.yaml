# Preview the undo of one transaction. `matriarch undo orders` creates such Restores, and also shows the rows.
apiVersion: matriarch.dev/v1alpha1
kind: Restore
metadata:
  name: preview-48213
spec:
  # Any physical backup beside the WAL archive. The Job chooses one from before the transaction.
  source:
    schedule:
      name: orders-nightly
  target:
    cluster: orders
  undo:
    transaction: "48213"
    # For a span of time, set since, until, tables and `all: true` instead.
    # To revert, add this to a new Restore:
    # confirm: orders
