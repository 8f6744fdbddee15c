# Point-in-time recovery (PITR) into a new cluster. It restores the schedule's newest physical backup before the
# recovery target, then replays archived WAL. The source is cluster-production.yaml.
#   kubectl wait --for=condition=Complete --timeout=1h rst/before-the-mistake
apiVersion: matriarch.dev/v1alpha1
kind: Restore
metadata:
  name: before-the-mistake
spec:
  source:
    schedule:
      name: orders-nightly
  # Recover all commits up to and including this time. Other targets are `to: latest`, `lsn`, `xid` and `name` (a
  # restore point from pg_create_restore_point).
  recoveryTarget:
    time: "2026-03-01T14:05:00Z"
  target:
    # The restore creates this cluster, so the name must be unused.
    cluster: orders-before-the-mistake
    overrides:
      instances: 1
