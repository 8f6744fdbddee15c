# Prometheus Operator alerts for growth, volumes, replication slots and corruption. The metrics come from the database
# Pods (podmonitor-databases.yaml).
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: matriarch-storage
spec:
  groups:
    - name: matriarch-storage
      rules:
        - record: cluster:matriarch_database_size_bytes:max
          expr: >-
            max by (namespace, cluster) (sum by (namespace, cluster, instance) (pg_database_size_bytes) or matriarch_sqlite_size_bytes)
        - alert: MatriarchDatabaseGrowingFast
          # The expected growth is the cluster's own in the three days before, so steady growth and nightly imports do
          # not fire.
          expr: >-
            cluster:matriarch_database_size_bytes:max - cluster:matriarch_database_size_bytes:max offset 6h > 268435456
            and cluster:matriarch_database_size_bytes:max - cluster:matriarch_database_size_bytes:max offset 6h
            > cluster:matriarch_database_size_bytes:max offset 6h
            - min_over_time(cluster:matriarch_database_size_bytes:max[3d] offset 6h)
            unless on (namespace, cluster) matriarch_cluster_condition{type="Restoring", status="True"}
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.cluster }} grew more in six hours than in the three days before."
            runbook: docs/runbooks/MatriarchDatabaseGrowingFast.md
        - alert: MatriarchVolumeUsageHigh
          expr: max by (namespace, cluster, instance) (matriarch_volume_used_bytes / matriarch_volume_size_bytes) > 0.8
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "The volume of {{ $labels.namespace }}/{{ $labels.instance }} is over 80 % full."
            runbook: docs/runbooks/MatriarchVolumeUsageHigh.md
        - alert: MatriarchVolumeUsageHigh
          expr: max by (namespace, cluster, instance) (matriarch_volume_used_bytes / matriarch_volume_size_bytes) > 0.9
          for: 5m
          labels: {severity: critical}
          annotations:
            summary: "The volume of {{ $labels.namespace }}/{{ $labels.instance }} is over 90 % full."
            runbook: docs/runbooks/MatriarchVolumeUsageHigh.md
        - alert: MatriarchVolumeFillingUp
          # The straight line applies only to an instance that has no forecast yet, and only while the growth continues.
          expr: >-
            max by (namespace, cluster, instance) (matriarch_volume_used_bytes / matriarch_volume_size_bytes) > 0.5
            and max by (namespace, cluster, instance) (
            matriarch_forecast_limit_seconds{resource="disk"} <= 4 * 86400
            or (predict_linear(matriarch_volume_used_bytes[6h], 4 * 86400) > matriarch_volume_size_bytes
            and predict_linear(matriarch_volume_used_bytes[1h], 4 * 86400) > matriarch_volume_size_bytes
            unless on (namespace, cluster, instance) matriarch_forecast_limit_seconds{resource="disk"})
            )
          for: 1h
          labels: {severity: warning}
          annotations:
            summary: "The volume of {{ $labels.namespace }}/{{ $labels.instance }} is predicted to be full within four days."
            runbook: docs/runbooks/MatriarchVolumeFillingUp.md
        - alert: MatriarchVolumeFillingUp
          # The monitor exports this only for growth that has lasted 15 minutes, so the rule does not wait again.
          expr: min by (namespace, cluster, instance) (matriarch_forecast_volume_full_seconds) <= 12 * 3600
          labels: {severity: critical}
          annotations:
            summary: "At its current growth, the volume of {{ $labels.namespace }}/{{ $labels.instance }} is full within 12 hours."
            runbook: docs/runbooks/MatriarchVolumeFillingUp.md
        - alert: MatriarchSlotInactive
          # The replicas' copies of a slot are always inactive. The second metric has only a replica's own slots, such
          # as one without `failover` that stayed on a former primary.
          expr: >-
            max by (namespace, cluster, instance, slot_name) (
            pg_replication_slot_slot_is_active{slot_type="logical"} and on (namespace, cluster, instance) pg_replication_is_replica == 0
            ) == 0
            or max by (namespace, cluster, instance, slot_name) (matriarch_replica_slot_inactive_seconds) > 120
          for: 30m
          labels: {severity: warning}
          annotations:
            summary: "The logical slot {{ $labels.slot_name }} of {{ $labels.namespace }}/{{ $labels.cluster }} has no consumer. To drop it, run SELECT pg_drop_replication_slot('{{ $labels.slot_name }}') on {{ $labels.instance }}."
            runbook: docs/runbooks/MatriarchSlotInactive.md
        - alert: MatriarchSlotRetainsWal
          # A slot is lost when it retains a fifth of the volume.
          expr: >-
            max by (namespace, cluster, slot_name) (
            pg_replication_slots_pg_wal_lsn_diff / on (namespace, cluster, instance) group_left
            max by (namespace, cluster, instance) (matriarch_volume_size_bytes)
            ) > 0.15
          for: 30m
          labels: {severity: warning}
          annotations:
            summary: "The slot {{ $labels.slot_name }} of {{ $labels.namespace }}/{{ $labels.cluster }} retains WAL that takes over 15 % of a volume."
            runbook: docs/runbooks/MatriarchSlotRetainsWal.md
        - alert: MatriarchChecksumFailure
          expr: max by (namespace, cluster, instance) (pg_stat_database_checksum_failures) > 0
          labels: {severity: critical}
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.instance }} has read a corrupt page."
            runbook: docs/runbooks/MatriarchChecksumFailure.md
        - alert: MatriarchSqliteWalLarge
          expr: >-
            max by (namespace, cluster) (matriarch_sqlite_wal_size_bytes) > 1073741824
            or max by (namespace, cluster) (matriarch_sqlite_wal_size_bytes > 4 * matriarch_sqlite_size_bytes) > 67108864
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "The write-ahead log of the SQLite database {{ $labels.namespace }}/{{ $labels.cluster }} is unusually large."
            runbook: docs/runbooks/MatriarchSqliteWalLarge.md
