# Your own metrics. The first query exports orders_count{status="..."} and orders_oldest_seconds{status="..."} on port
# 9187 of every instance. See docs/diagnose/alerts.md.
# Applying this file over an existing cluster removes its other settings. Add `monitoring` to your own manifest.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "17"
  instances: 3
  storage:
    size: 10Gi
  monitoring:
    queries:
      - name: orders
        query: SELECT status, count(*), now() - min(created_at) AS oldest_seconds FROM orders GROUP BY status
        labels: [status]
      - name: invoices
        query: SELECT max(id) AS issued_total FROM invoices
        type: counter
