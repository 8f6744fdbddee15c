# Prometheus Operator alerts for restore drills and recovery objectives. The metrics come from the controller's /metrics
# (podmonitor.yaml).
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: matriarch-drills
spec:
  groups:
    - name: matriarch-drills
      rules:
        - alert: MatriarchDrillFailed
          expr: max by (namespace, cluster, schedule) (matriarch_drill_failed) == 1
          labels: {severity: critical}
          annotations:
            summary: "The newest backup of {{ $labels.namespace }}/{{ $labels.cluster }} from schedule {{ $labels.schedule }} failed its restore drill."
            runbook: docs/runbooks/MatriarchDrillFailed.md
        - alert: MatriarchDrillOverdue
          expr: max by (namespace, cluster, schedule) (matriarch_drill_overdue) == 1
          for: 1h
          labels: {severity: warning}
          annotations:
            summary: "A restore drill of {{ $labels.namespace }}/{{ $labels.cluster }} for schedule {{ $labels.schedule }} is overdue."
            runbook: docs/runbooks/MatriarchDrillOverdue.md
        - alert: MatriarchObjectiveMissed
          expr: max by (namespace, cluster) (matriarch_objectives_missed) == 1
          for: 15m
          labels: {severity: critical}
          annotations:
            summary: "A recovery of {{ $labels.namespace }}/{{ $labels.cluster }} would miss its RPO or RTO."
            runbook: docs/runbooks/MatriarchObjectiveMissed.md
