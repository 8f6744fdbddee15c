# Makes Prometheus scrape the instances and poolers of all clusters, in every namespace. Each series gets the labels
# `namespace` and `cluster`, as the controller's have, and the Pod's name as `instance`.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: matriarch-databases
spec:
  namespaceSelector:
    any: true
  selector:
    matchLabels:
      app.kubernetes.io/managed-by: matriarch
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: In, values: [database, pooler]}
  podMetricsEndpoints:
    - port: metrics
      path: /metrics
      interval: 30s
      relabelings:
        - {sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_instance], targetLabel: cluster}
        - {sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
