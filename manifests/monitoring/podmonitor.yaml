# Makes Prometheus scrape every controller replica, because only the active one exports cluster metrics. Apply this in
# the operator's namespace.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: matriarch
spec:
  selector:
    matchLabels:
      app.kubernetes.io/component: operator
      app.kubernetes.io/part-of: matriarch
  podMetricsEndpoints:
    - port: probes
      path: /metrics
      interval: 30s
      # A metric's `namespace` label is the database cluster's namespace. Without honorLabels it would be replaced by
      # the controller's. Two clusters with the same name would then be merged, and a healthy one would hide the other.
      honorLabels: true
