# A physical backup from a replica every Sunday, as the base for point-in-time recovery. The backup that the start of
# the cluster's recovery window needs is kept regardless of retention.
apiVersion: matriarch.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: ledger-weekly
spec:
  cluster: ledger
  cron: 0 3 * * 0
  method: physical
  retention:
    count: 4
