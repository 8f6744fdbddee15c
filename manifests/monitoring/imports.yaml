# Prometheus Operator alerts for Imports. The metrics come from the controller's /metrics (podmonitor.yaml).
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: matriarch-imports
spec:
  groups:
    - name: matriarch-imports
      rules:
        - alert: MatriarchImportBlocked
          expr: max by (namespace, cluster, import) (matriarch_import_blocked) > 0
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: "Import {{ $labels.import }} into {{ $labels.namespace }}/{{ $labels.cluster }} makes no progress."
            runbook: docs/runbooks/MatriarchImportBlocked.md
        - alert: MatriarchImportRetainsWal
          expr: max by (namespace, cluster, import) (matriarch_import_retained_wal_bytes / matriarch_import_retained_wal_limit_bytes) > 0.5
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "Import {{ $labels.import }} into {{ $labels.namespace }}/{{ $labels.cluster }} retains more than half of the WAL at which it drops its slot."
            runbook: docs/runbooks/MatriarchImportRetainsWal.md
