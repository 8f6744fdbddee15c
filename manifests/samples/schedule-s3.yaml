# A nightly backup at 02:00 Berlin time, to the cluster's first store.
apiVersion: matriarch.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: orders-nightly
spec:
  cluster: orders
  cron: 0 2 * * *
  timeZone: Europe/Berlin
  # A backup stays in the store as long as either rule keeps it. The newest good backup is always kept.
  retention:
    days: 30
    count: 7
  # The number of finished Backup resources to keep for `kubectl get bak`. This does not affect the store.
  history:
    successful: 7
    failed: 3
