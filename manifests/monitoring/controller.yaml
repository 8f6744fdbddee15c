# Prometheus Operator alerts for the controller itself. Without them, a missing controller would look like a healthy
# cluster: when the metrics are absent, no other alert fires and firing alerts resolve.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: matriarch-controller
spec:
  groups:
    - name: matriarch-controller
      rules:
        - alert: MatriarchMetricsAbsent
          expr: absent(matriarch_controller_active == 1)
          for: 10m
          labels: {severity: critical}
          annotations:
            summary: "No active Matriarch controller is reporting metrics, so no other Matriarch alert can fire."
            runbook: docs/runbooks/MatriarchMetricsAbsent.md
        - alert: MatriarchControllerRestarts
          # A crash-looping controller is still scraped between crashes, and each restart resets the timers of other
          # alerts.
          expr: changes(max(matriarch_controller_active_since_timestamp_seconds)[1h:1m]) >= 4
          labels: {severity: critical}
          annotations:
            summary: "The Matriarch controller restarted four times within an hour, so other Matriarch alerts may not fire."
            runbook: docs/runbooks/MatriarchControllerRestarts.md
        - alert: MatriarchReconcileFailing
          expr: max by (kind, namespace, name) (matriarch_reconcile_failing_seconds) > 900
          for: 1m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} has failed to reconcile for 15 minutes, so its spec is not being applied."
            runbook: docs/runbooks/MatriarchReconcileFailing.md
