# In-place point-in-time recovery of a whole cluster (cluster-production.yaml). It restores
# the schedule's newest physical backup before the recovery target, then replays archived WAL. The cluster is stopped
# until the restore ends.
# A physical safety backup is taken first. The replaced data stays on the primary's volume, which needs space for both
# copies. Delete it when you no longer need it:
#   kubectl annotate dbc orders matriarch.dev/forget-replaced=<uid of this Restore>
apiVersion: matriarch.dev/v1alpha1
kind: Restore
metadata:
  name: orders-back-to-two
spec:
  source:
    schedule:
      name: orders-nightly
  # Recover all commits up to and including this time. Without a target, the latest data is restored.
  recoveryTarget:
    time: "2026-03-01T14:05:00Z"
  target:
    cluster: orders
  inPlace:
    # Repeat the cluster's name to confirm that its data will be replaced.
    confirm: orders
