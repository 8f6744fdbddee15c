# A physical backup copies the files of one instance instead of dumping SQL, which is faster for large databases. It is
# restored by starting PostgreSQL on the files. The backup reads from a replica if one is caught up. `method: physical`
# also works in a BackupSchedule.
apiVersion: matriarch.dev/v1alpha1
kind: Backup
metadata:
  name: orders-files
spec:
  cluster: orders
  method: physical
