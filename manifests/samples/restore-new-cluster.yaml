# Restore a backup into a new cluster beside the original, and verify every table against the backup's manifest.
#   kubectl wait --for=condition=Complete --timeout=1h rst/orders-copy
apiVersion: matriarch.dev/v1alpha1
kind: Restore
metadata:
  name: orders-copy
spec:
  source:
    backup:
      name: orders-before-release
  target:
    # The restore creates this cluster, so the name must be unused.
    cluster: orders-copy
    # Settings that differ from the source cluster.
    overrides:
      instances: 1
