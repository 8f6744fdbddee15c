# Point-in-time recovery, and so the five-minute objective, needs physical backups.
apiVersion: matriarch.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: codepal-nightly
spec:
  method: physical
  incremental: {}
