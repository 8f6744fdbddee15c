# Prometheus Operator alerts for connections, transactions and the health of each instance. The metrics come from the
# database Pods (podmonitor-databases.yaml).
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: matriarch-instances
spec:
  groups:
    - name: matriarch-instances
      rules:
        - alert: MatriarchInstanceDown
          # A replica cluster of a foreign server lacks the monitor's role, so pg_up is 0 on all its instances.
          expr: >-
            (max by (namespace, cluster, instance) (pg_up) == 0 or max by (namespace, cluster, instance) (matriarch_sqlite_up) == 0)
            and on (namespace, cluster) matriarch_cluster_new == 0
            unless on (namespace, cluster) matriarch_cluster_condition{type="Restoring", status="True"}
            unless on (namespace, cluster) matriarch_cluster_condition{type="Hibernated"}
            unless on (namespace, cluster) (matriarch_cluster_condition{type="FollowsSource"} unless on (namespace, cluster) pg_up == 1)
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "The database of {{ $labels.namespace }}/{{ $labels.instance }} is not responding."
            runbook: docs/runbooks/MatriarchInstanceDown.md
        - alert: MatriarchInstanceMetricsAbsent
          # The target's `up` cannot be used, because it is also 0 when monitoring is off. Both engines export their
          # volume's size.
          expr: >-
            max by (namespace, cluster) (matriarch_cluster_instances_ready) > 0
            and on (namespace, cluster) matriarch_cluster_monitoring_enabled == 1
            unless max by (namespace, cluster) (matriarch_cluster_instances_ready) <= count by (namespace, cluster) (matriarch_volume_size_bytes)
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: "An instance of {{ $labels.namespace }}/{{ $labels.cluster }} is not being scraped, so its alerts cannot fire."
            runbook: docs/runbooks/MatriarchInstanceMetricsAbsent.md
        - alert: MatriarchMultiplePrimaries
          expr: count by (namespace, cluster) (max by (namespace, cluster, instance) (pg_replication_is_replica) == 0) > 1
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: "More than one instance of {{ $labels.namespace }}/{{ $labels.cluster }} is running as a primary."
            runbook: docs/runbooks/MatriarchMultiplePrimaries.md
        - alert: MatriarchCertificateExpiring
          expr: min by (namespace, cluster, instance) (matriarch_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
          for: 1h
          labels: {severity: warning}
          annotations:
            summary: "The certificate of {{ $labels.namespace }}/{{ $labels.instance }} expires within 14 days."
            runbook: docs/runbooks/MatriarchCertificateExpiring.md
        - alert: MatriarchCertificateExpiring
          expr: min by (namespace, cluster, instance) (matriarch_certificate_expiry_timestamp_seconds) - time() < 3 * 86400
          for: 1h
          labels: {severity: critical}
          annotations:
            summary: "The certificate of {{ $labels.namespace }}/{{ $labels.instance }} expires within 3 days."
            runbook: docs/runbooks/MatriarchCertificateExpiring.md
        - alert: MatriarchConnectionsHigh
          expr: >-
            sum by (namespace, cluster, instance) (pg_stat_activity_count)
            / max by (namespace, cluster, instance) (
            pg_settings_max_connections - pg_settings_superuser_reserved_connections - pg_settings_reserved_connections
            ) > 0.8
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.instance }} is using over 80 % of its connections."
            runbook: docs/runbooks/MatriarchConnectionsHigh.md
        - alert: MatriarchConnectionsHigh
          expr: >-
            sum by (namespace, cluster, instance) (pg_stat_activity_count)
            / max by (namespace, cluster, instance) (
            pg_settings_max_connections - pg_settings_superuser_reserved_connections - pg_settings_reserved_connections
            ) > 0.95
          for: 5m
          labels: {severity: critical}
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.instance }} is using over 95 % of its connections."
            runbook: docs/runbooks/MatriarchConnectionsHigh.md
        - alert: MatriarchConnectionFailures
          # Failures are 5 % of the attempts when there are 19 sessions for each. While pg_up is 0, the failures
          # include the monitor's own.
          expr: >-
            (sum by (namespace, cluster, instance) (rate(matriarch_connection_failures_total[5m])) > 1
            or sum by (namespace, cluster, instance) (rate(matriarch_connection_failures_total[5m])) > 0.1
            and sum by (namespace, cluster, instance) (rate(matriarch_connection_failures_total[5m])) * 19
            > sum by (namespace, cluster, instance) (rate(pg_stat_database_sessions{datname!="postgres"}[5m])))
            and on (namespace, cluster, instance) pg_up == 1
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.instance }} is rejecting many connections."
            runbook: docs/runbooks/MatriarchConnectionFailures.md
        - alert: MatriarchIdleInTransaction
          # A logical backup or restore keeps a transaction open for as long as it runs.
          expr: >-
            max by (namespace, cluster, instance) (pg_stat_activity_max_tx_duration{state="idle in transaction"}) > 300
            unless on (namespace, cluster) matriarch_backup_running > 0
            unless on (namespace, cluster) matriarch_cluster_condition{type="Restoring", status="True"}
          for: 1m
          labels: {severity: warning}
          annotations:
            summary: "A session on {{ $labels.namespace }}/{{ $labels.instance }} is idle in a transaction that is over 5 minutes old."
            runbook: docs/runbooks/MatriarchIdleInTransaction.md
        - alert: MatriarchIdleInTransaction
          expr: >-
            max by (namespace, cluster, instance) (pg_stat_activity_max_tx_duration{state="idle in transaction"}) > 900
            unless on (namespace, cluster) matriarch_backup_running > 0
            unless on (namespace, cluster) matriarch_cluster_condition{type="Restoring", status="True"}
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: "A session on {{ $labels.namespace }}/{{ $labels.instance }} is idle in a transaction that is over 15 minutes old."
            runbook: docs/runbooks/MatriarchIdleInTransaction.md
        - alert: MatriarchLongTransaction
          expr: >-
            max by (namespace, cluster, instance) (pg_stat_activity_max_tx_duration{state="active"}) > 300
            unless on (namespace, cluster) matriarch_backup_running > 0
            unless on (namespace, cluster) matriarch_cluster_condition{type="Restoring", status="True"}
          for: 1m
          labels: {severity: warning}
          annotations:
            summary: "A transaction on {{ $labels.namespace }}/{{ $labels.instance }} has been running for over five minutes."
            runbook: docs/runbooks/MatriarchLongTransaction.md
        - alert: MatriarchDeadlocks
          expr: sum by (namespace, cluster, instance) (rate(pg_stat_database_deadlocks[5m])) * 60 > 5
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.instance }} has over five deadlocks a minute."
            runbook: docs/runbooks/MatriarchDeadlocks.md
        - alert: MatriarchLocksHigh
          expr: >-
            sum by (namespace, cluster, instance) (pg_locks_count{mode!="sireadlock"})
            / max by (namespace, cluster, instance) (pg_settings_max_locks_per_transaction * pg_settings_max_connections) > 0.2
            unless on (namespace, cluster) matriarch_backup_running > 0
            unless on (namespace, cluster) matriarch_cluster_condition{type="Restoring", status="True"}
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.instance }} is using over 20 % of its lock table."
            runbook: docs/runbooks/MatriarchLocksHigh.md
        - alert: MatriarchRollbacksHigh
          # Rollbacks are 10 % of the transactions when there are 9 commits for each. Matriarch's own sessions use
          # the database postgres.
          expr: >-
            sum by (namespace, cluster, instance) (rate(pg_stat_database_xact_rollback{datname!="postgres"}[5m])) > 0.1
            and sum by (namespace, cluster, instance) (rate(pg_stat_database_xact_rollback{datname!="postgres"}[5m])) * 9
            > sum by (namespace, cluster, instance) (rate(pg_stat_database_xact_commit{datname!="postgres"}[5m]))
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "Over 10 % of the transactions on {{ $labels.namespace }}/{{ $labels.instance }} are rolled back."
            runbook: docs/runbooks/MatriarchRollbacksHigh.md
        - alert: MatriarchCacheHitLow
          # The hit ratio is 98 % when there are 49 hits for each read.
          expr: >-
            sum by (namespace, cluster, instance) (rate(pg_stat_database_blks_read[5m])) > 100
            and sum by (namespace, cluster, instance) (rate(pg_stat_database_blks_read[5m])) * 49
            > sum by (namespace, cluster, instance) (rate(pg_stat_database_blks_hit[5m]))
            unless on (namespace, cluster) matriarch_backup_running > 0
          for: 15m
          labels: {severity: info}
          annotations:
            summary: "Under 98 % of the reads on {{ $labels.namespace }}/{{ $labels.instance }} are served from shared buffers."
            runbook: docs/runbooks/MatriarchCacheHitLow.md
        - alert: MatriarchCheckpointsForced
          expr: >-
            sum by (namespace, cluster, instance) (increase(pg_stat_checkpointer_num_requested_total[30m])) > 5
            and sum by (namespace, cluster, instance) (increase(pg_stat_checkpointer_num_requested_total[30m]))
            > sum by (namespace, cluster, instance) (increase(pg_stat_checkpointer_num_timed_total[30m]))
          for: 5m
          labels: {severity: info}
          annotations:
            summary: "Most checkpoints on {{ $labels.namespace }}/{{ $labels.instance }} are forced."
            runbook: docs/runbooks/MatriarchCheckpointsForced.md
        - alert: MatriarchWraparound
          # These ages count transactions, not seconds. By default, autovacuum must freeze at 200 million transaction
          # IDs or 400 million multixacts.
          expr: >-
            max by (namespace, cluster) (pg_database_wraparound_age_datfrozenxid_seconds) > 300000000
            or max by (namespace, cluster) (pg_database_wraparound_age_datminmxid_seconds) > 600000000
          for: 1m
          labels: {severity: warning}
          annotations:
            summary: "A database of {{ $labels.namespace }}/{{ $labels.cluster }} has not been frozen for over 300 million transactions."
            runbook: docs/runbooks/MatriarchWraparound.md
        - alert: MatriarchWraparound
          expr: >-
            max by (namespace, cluster) (pg_database_wraparound_age_datfrozenxid_seconds) > 1500000000
            or max by (namespace, cluster) (pg_database_wraparound_age_datminmxid_seconds) > 1500000000
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: "A database of {{ $labels.namespace }}/{{ $labels.cluster }} has not been frozen for over 1.5 billion transactions."
            runbook: docs/runbooks/MatriarchWraparound.md
        - alert: MatriarchSequenceExhaustion
          expr: max by (namespace, cluster, sequence) (matriarch_sequence_used_ratio) > 0.75
          for: 1h
          labels: {severity: warning}
          annotations:
            summary: "The sequence {{ $labels.sequence }} of {{ $labels.namespace }}/{{ $labels.cluster }} has used over 75 % of its values."
            runbook: docs/runbooks/MatriarchSequenceExhaustion.md
