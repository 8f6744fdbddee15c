# Daily, weekly, monthly and quarterly maintenance of the cluster `orders`. See docs/diagnose/maintenance.md.
apiVersion: matriarch.dev/v1alpha1
kind: MaintenanceSchedule
metadata:
  name: orders
spec:
  cluster: orders
  window: {start: "02:00", hours: 3, timeZone: Europe/Berlin}
  holdRestarts: true # minor updates and other restarts wait for the window
  cleanup:
    - {table: Session, column: expires}
    - {table: VerificationToken, column: expires, olderThanDays: 30, task: old-data}
    # Outside Prisma, state the unit of a Unix time, or the zone of times without an offset:
    # - {table: sessions, column: last_activity, olderThanDays: 30, unit: seconds}
    # - {table: session, column: expire, timeZone: America/Los_Angeles}
