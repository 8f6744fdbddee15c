# A SQLite file, with backups on a second volume. See docs/cluster/sqlite.md.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: codepal
spec:
  engine: sqlite
  # With SELinux, the Jobs and the application need one level to share the volume. On OpenShift, remove it from both.
  seLinuxOptions:
    level: s0:c123,c456,c789
  backup:
    stores:
      - name: volume
        local: {size: 5Gi}
    shipping:
      method: pages # encrypted, every 30 seconds, for point-in-time recovery
