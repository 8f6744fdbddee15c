# A staging cluster that prefers its application's zone, shares no node with Kafka, and never holds back a node drain.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "17"
  instances: 2
  storage:
    size: 10Gi
  disruptionBudget: false
  scheduling:
    podAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 30
          podAffinityTerm:
            labelSelector: {matchLabels: {app: shop}}
            topologyKey: topology.kubernetes.io/zone
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - labelSelector: {matchLabels: {app: kafka}}
          namespaces: [kafka]
          topologyKey: kubernetes.io/hostname
