# An incremental physical backup every six hours, with a full backup after every 13 incremental ones. Retention keeps
# every backup that a retained one depends on, so the store holds up to 13 backups that are older than 30 days.
apiVersion: matriarch.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: orders-six-hourly
spec:
  cluster: orders
  cron: "15 */6 * * *"
  method: physical
  incremental:
    maxIncrements: 13
  retention:
    days: 30
