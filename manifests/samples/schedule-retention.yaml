# Generational retention: keep every backup for two weeks, then one per week, month and year. A backup that no rule
# keeps is listed in status.retention.expiring for three days before it is deleted. To keep a backup indefinitely:
#   kubectl label bak NAME matriarch.dev/pinned=true
apiVersion: matriarch.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: orders-generations
spec:
  cluster: orders
  cron: 0 2 * * *
  retention:
    days: 14
    weekly: 8
    monthly: 12
    yearly: 5
    graceHours: 72
