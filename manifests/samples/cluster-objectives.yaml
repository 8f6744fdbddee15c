# Recovery objectives: lose at most five minutes of writes (RPO) and recover within an hour (RTO). The ObjectivesMet
# condition compares them with the WAL archive, the backups and the times measured by drills (schedule-drill.yaml).
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "17"
  instances: 3
  storage:
    size: 20Gi
  objectives:
    rpo: user-data # 5 min. Alternatives: project-data (15 min), analytics (1 h), or a duration such as 90s
    rto: important # 1 h. Alternatives: critical (15 min), non-critical (4 h), or a duration
  backup:
    stores:
      - name: offsite
        s3:
          bucket: acme-backups
          credentials:
            secretName: s3
    walArchive:
      store: offsite
