# A planned switchover to the instance named in `primary`. Reads and writes pause for less than a second, and no
# acknowledged write is lost. Applying the same value again does nothing, even after a failover.
# Applying this file over an existing cluster removes its other settings. Add `primary` to your own manifest, or run:
#   kubectl patch dbc orders --type merge -p '{"spec":{"primary":"orders-2"}}'
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "17"
  instances: 3
  primary: orders-2
  storage:
    size: 10Gi
