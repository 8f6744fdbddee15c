# Connection pooling with PgBouncer: two Pods for writes and two for reads. The Secret orders-app gains the keys
# pooler-uri and pooler-ro-uri. All values except `mode` are the defaults.
# Applying this file over an existing cluster removes its other settings. Add `pooler` to your own manifest, or run:
#   kubectl patch dbc orders --type merge -p '{"spec":{"pooler":{"mode":"both"}}}'
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "17"
  instances: 3
  storage:
    size: 10Gi
  pooler:
    mode: both
    instances: 2
    # In `session` mode, a switchover closes client connections.
    poolMode: transaction
    # Keeps one client's SET from reaching the next.
    resetSessions: true
    # The pool sizes apply per Pod, database and user.
    minConnections: 2
    maxConnections: 10
    acquireTimeoutMilliseconds: 30000
    connectTimeoutMilliseconds: 30000
    idleTimeoutMilliseconds: 30000
