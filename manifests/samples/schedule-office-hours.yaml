# Backups during office hours, limited to 20 MiB per second to leave disk and network bandwidth for the application.
apiVersion: matriarch.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: orders-daytime
spec:
  cluster: orders
  cron: 0 10,14,18 * * 1-5
  timeZone: Europe/Berlin
  maxRate: 20Mi # measured before compression, so the store receives less
  retention:
    days: 7
