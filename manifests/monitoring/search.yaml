# Prometheus Operator alerts for search indexes. The metrics come from the controller's /metrics (podmonitor.yaml).
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: matriarch-search
spec:
  groups:
    - name: matriarch-search
      rules:
        - alert: MatriarchSearchIndexLagging
          expr: max by (namespace, cluster, search_index) (matriarch_search_lag_seconds) > 300
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: "SearchIndex {{ $labels.search_index }} of {{ $labels.namespace }}/{{ $labels.cluster }} is more than 5 minutes behind its table."
            runbook: docs/runbooks/MatriarchSearchIndexLagging.md
        - alert: MatriarchSearchDocumentsRejected
          expr: max by (namespace, cluster, search_index) (matriarch_search_rejected_documents) > 0
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: "SearchIndex {{ $labels.search_index }} of {{ $labels.namespace }}/{{ $labels.cluster }} lacks rows whose documents were rejected."
            runbook: docs/runbooks/MatriarchSearchDocumentsRejected.md
