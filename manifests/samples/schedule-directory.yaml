# A nightly logical backup of a large database. Four sessions dump its large tables in parallel, and a restore loads
# them with four sessions.
apiVersion: matriarch.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: orders-sql
spec:
  cluster: orders
  cron: 0 1 * * *
  format: directory
  jobs: 4
  retention:
    days: 14
