{{- if (.Values.podMonitor).enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "matriarch.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- merge (dict) (.Values.podMonitor.labels | default dict) (include "matriarch.labels" . | fromYaml) | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "matriarch.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: probes
      path: /metrics
      interval: 30s
      # A metric's `namespace` label is the database cluster's namespace, not the controller's.
      honorLabels: true
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "matriarch.fullname" . }}-databases
  namespace: {{ .Release.Namespace }}
  labels:
    {{- merge (dict) (.Values.podMonitor.labels | default dict) (include "matriarch.labels" . | fromYaml) | toYaml | nindent 4 }}
spec:
  namespaceSelector:
    {{- if .Values.watchNamespace }}
    matchNames: [{{ .Values.watchNamespace | quote }}]
    {{- else }}
    any: true
    {{- end }}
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
{{- end }}
