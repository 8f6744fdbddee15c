# Prometheus Operator alerts for schema migrations. The metrics come from the controller's /metrics (podmonitor.yaml).
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: matriarch-migrations
spec:
  groups:
    - name: matriarch-migrations
      rules:
        - alert: MatriarchMigrationFailed
          expr: max by (namespace, cluster, migration) (matriarch_migration_failed) == 1
          labels: {severity: critical}
          annotations:
            summary: "Migration {{ $labels.migration }} of {{ $labels.namespace }}/{{ $labels.cluster }} has stopped and needs manual intervention."
            runbook: docs/runbooks/MatriarchMigrationFailed.md
        - alert: MatriarchMigrationPending
          expr: >-
            max by (namespace, cluster, migration) (matriarch_migration_pending) > 0
            unless max by (namespace, cluster, migration) (matriarch_migration_failed) == 1
            unless on (namespace, cluster) matriarch_cluster_condition{type="Hibernated"}
          for: 30m
          labels: {severity: warning}
          annotations:
            summary: "Migration {{ $labels.migration }} of {{ $labels.namespace }}/{{ $labels.cluster }} has had pending migrations for 30 minutes."
            runbook: docs/runbooks/MatriarchMigrationPending.md
