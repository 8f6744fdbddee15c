# Convert an ordinary cluster to multi-primary. Stop the application before you take the Backup.
# `matriarch topology plan orders --mode multi-primary` prints such a Restore, and checks the database for obstacles.
apiVersion: matriarch.dev/v1alpha1
kind: Restore
metadata:
  name: orders-multi-primary
spec:
  source:
    backup:
      name: orders-before-release
  target:
    cluster: orders-multi-primary
    overrides:
      replication:
        mode: multi-primary
        multiPrimary:
          writers: 2
          # The application uses the key home-uri of the Secret orders-multi-primary-app.
          homeWriter: w1
