# Replace the data of a running cluster with a backup. The restore stops the application, refuses clients and takes a
# safety backup. It replaces the data only after it has read and verified the whole backup. Whether it succeeds or
# fails, it then admits clients and starts the application again.
apiVersion: matriarch.dev/v1alpha1
kind: Restore
metadata:
  name: orders-rollback
spec:
  source:
    backup:
      name: orders-before-release
  target:
    cluster: orders
  inPlace:
    # Repeat the cluster's name to confirm that its data will be replaced.
    confirm: orders
    # Optional. Selects the Deployments and StatefulSets in this namespace to scale to zero during the restore.
    applicationSelector:
      matchLabels:
        app: orders
