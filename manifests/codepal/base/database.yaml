# The database with its backups, migrations and maintenance. Each overlay adds an engine and a store. Times are in UTC.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: codepal
spec:
  storage:
    size: 2Gi
  objectives:
    rpo: user-data # 5 min; or project-data (15 min), analytics (1 h), or a duration such as 90s
    rto: critical # 15 min; or important (1 h), non-critical (4 h), or a duration
---
# Backups are compressed and encrypted. The key is in the Secret codepal-backup-key, which you create for a bucket.
apiVersion: matriarch.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: codepal-nightly
spec:
  cluster: codepal
  cron: 0 2 * * *
  retention:
    days: 30
    storeDays: 30 # for manual backups, and those before a release or a restore
  drill:
    cron: 0 6 * * 0
    queries:
      - {name: migrated, sql: SELECT count(*) > 0 FROM _prisma_migrations}
---
# With your own image, use `source: {image: {name: IMAGE, path: /app/prisma/migrations}}`.
apiVersion: matriarch.dev/v1alpha1
kind: Migration
metadata:
  name: codepal
spec:
  cluster: codepal
  source:
    configMap:
      name: codepal-migrations
  # Stops the application during a release, so that the backup holds its last write. Remove this to keep it running.
  applicationSelector:
    matchLabels: {app: codepal}
---
# The daily, weekly, monthly and quarterly tasks of docs/diagnose/maintenance.md.
apiVersion: matriarch.dev/v1alpha1
kind: MaintenanceSchedule
metadata:
  name: codepal
spec:
  cluster: codepal
  window: {start: "03:00", hours: 3}
  cleanup:
    - {table: Session, column: expires}
    - {table: VerificationToken, column: expires, olderThanDays: 30, task: old-data}
