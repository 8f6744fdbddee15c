# A nightly SQL dump as well, which also restores into a later major version.
apiVersion: matriarch.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: codepal-logical
spec:
  cluster: codepal
  cron: 30 2 * * *
  retention: {days: 30, storeDays: 30}
