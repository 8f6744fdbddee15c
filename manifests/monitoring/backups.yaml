# Prometheus Operator alerts for backups and WAL archiving. The metrics come from the controller's /metrics
# (podmonitor.yaml). Adjust the thresholds to your backup schedule.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: matriarch-backups
spec:
  groups:
    - name: matriarch-backups
      rules:
        - alert: MatriarchBackupTooOld
          # A daily backup can take longer than it did the day before, so a running backup gets two extra hours.
          expr: >-
            time() - max by (namespace, cluster) (matriarch_backup_last_success_timestamp_seconds) > 86400
            unless on (namespace, cluster) matriarch_backup_running > 0
            or time() - max by (namespace, cluster) (matriarch_backup_last_success_timestamp_seconds) > 93600
          for: 10m
          labels: {severity: critical}
          annotations:
            summary: "The newest backup of {{ $labels.namespace }}/{{ $labels.cluster }} is older than 24 hours."
            runbook: docs/runbooks/MatriarchBackupTooOld.md
        - alert: MatriarchBackupFailed
          expr: time() - max by (namespace, cluster) (matriarch_backup_last_failure_timestamp_seconds) < 3600
          labels: {severity: warning}
          annotations:
            summary: "A backup of {{ $labels.namespace }}/{{ $labels.cluster }} failed within the last hour."
            runbook: docs/runbooks/MatriarchBackupFailed.md
        - alert: MatriarchBackupUnhealthy
          expr: >-
            (max by (namespace, cluster) (matriarch_backup_unhealthy) == 1
            or max by (namespace, cluster) (matriarch_backup_schedule_stalled) == 1)
            unless on (namespace, cluster) matriarch_cluster_condition{type="Hibernated"}
          for: 30m
          labels: {severity: critical}
          annotations:
            summary: "Backups of {{ $labels.namespace }}/{{ $labels.cluster }} are failing, overdue or have never run."
            runbook: docs/runbooks/MatriarchBackupUnhealthy.md
        - alert: MatriarchBackupKeyGone
          expr: max by (namespace, cluster) (matriarch_backup_key_gone) == 1
          for: 2m
          labels: {severity: critical}
          annotations:
            summary: "A backup encryption key of {{ $labels.namespace }}/{{ $labels.cluster }} is missing from its Secret."
            runbook: docs/runbooks/MatriarchBackupKeyGone.md
        - alert: MatriarchWalArchiveFailing
          # While a cluster is being created or physically restored, it has no primary that could archive. A failure
          # that the archiver reports still fires the alert, because a long logical restore writes a lot of WAL.
          expr: >-
            max by (namespace, cluster) (matriarch_wal_archive_failing) == 1
            unless (max by (namespace, cluster) (matriarch_cluster_condition{type="ArchivingWal", status="Unknown"})
            and (max by (namespace, cluster) (matriarch_cluster_condition{type="Restoring", status="True"})
            or max by (namespace, cluster) (matriarch_cluster_new) == 1))
          for: 15m
          labels: {severity: critical}
          annotations:
            summary: "WAL archiving is failing for {{ $labels.namespace }}/{{ $labels.cluster }}."
            runbook: docs/runbooks/MatriarchWalArchiveFailing.md
        - alert: MatriarchWalArchiveBehind
          expr: max by (namespace, cluster) (matriarch_wal_archive_oldest_pending_seconds) > 300
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "WAL archiving for {{ $labels.namespace }}/{{ $labels.cluster }} is more than five minutes behind."
            runbook: docs/runbooks/MatriarchWalArchiveBehind.md
        - alert: MatriarchWalArchiveGap
          expr: max by (namespace, cluster) (matriarch_wal_archive_gap) == 1
          for: 15m
          labels: {severity: critical}
          annotations:
            summary: "The WAL archive of {{ $labels.namespace }}/{{ $labels.cluster }} has a gap: later writes cannot be restored."
            runbook: docs/runbooks/MatriarchWalArchiveGap.md
        - alert: MatriarchWalSummariesBehind
          expr: max by (namespace, cluster) (matriarch_wal_summaries_behind_bytes) > 268435456
          for: 30m
          labels: {severity: warning}
          annotations:
            summary: "The WAL summarizer of an instance of {{ $labels.namespace }}/{{ $labels.cluster }} has been over 256 MiB behind for 30 minutes."
            runbook: docs/runbooks/MatriarchWalSummariesBehind.md
        - alert: MatriarchBackupStoreLost
          expr: max by (namespace, cluster) (matriarch_backup_store_lost) == 1
          labels: {severity: critical}
          annotations:
            summary: "Backups or WAL have disappeared from a store of {{ $labels.namespace }}/{{ $labels.cluster }}."
            runbook: docs/runbooks/MatriarchBackupStoreLost.md
        - alert: MatriarchWalExpiryFrozen
          expr: >-
            max by (namespace, cluster) (matriarch_wal_expiry_frozen_seconds) > 259200
            or max by (namespace, cluster) (matriarch_backup_store_look_failures) >= 3
          for: 1h
          labels: {severity: warning}
          annotations:
            summary: "Old WAL of {{ $labels.namespace }}/{{ $labels.cluster }} is not being deleted, or its store cannot be checked."
            runbook: docs/runbooks/MatriarchWalExpiryFrozen.md
        - alert: MatriarchBackupMissing
          # A replica cluster relies on its source's backups, and a shipped SQLite database can be restored without
          # one.
          expr: >-
            time() - max by (namespace, cluster) (matriarch_cluster_creation_timestamp_seconds) > 86400
            and on (namespace, cluster) matriarch_cluster_condition{type="BackupHealthy", reason!="NotConfigured"}
            unless on (namespace, cluster) matriarch_backup_last_success_timestamp_seconds
            unless on (namespace, cluster) matriarch_cluster_condition{type="Shipping", status="True"}
            unless on (namespace, cluster) matriarch_cluster_condition{type=~"FollowsSource|Hibernated"}
          for: 10m
          labels: {severity: critical}
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.cluster }} has a backup store but no backup."
            runbook: docs/runbooks/MatriarchBackupMissing.md
