# NetworkPolicies for a namespace that denies ingress by default. They allow the traffic that the namespace's clusters
# need, and their clients. They assume that the operator runs in matriarch-system, and Prometheus in monitoring.
# docs/cluster/install.md, "Network policies", lists all connections, including egress.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: matriarch
spec:
  podSelector:
    matchExpressions:
      - {key: matriarch.dev/cluster, operator: Exists} # instances
  policyTypes: [Ingress]
  ingress:
    - from: # the operator
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: matriarch-system
      ports:
        - {port: 5432}
        - {port: 7443}
        - {port: 9187}
        - {port: 9188}
    - from: # other instances
        - podSelector:
            matchExpressions:
              - {key: matriarch.dev/cluster, operator: Exists}
      ports:
        - {port: 5432}
        - {port: 7443}
        - {port: 7432}
        - {port: 7431, protocol: UDP}
    - from: # other instances, which copy the history of metrics
        - podSelector:
            matchExpressions:
              - {key: matriarch.dev/cluster, operator: Exists}
      ports:
        - {port: 9188}
    - from: # Prometheus
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
      ports:
        - {port: 9187}
---
# Allows clients, here every Pod in the namespace. Poolers and the backup and restore Jobs are also clients.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: matriarch-clients
spec:
  podSelector:
    matchExpressions:
      - {key: matriarch.dev/cluster, operator: Exists}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: {} # add an `ipBlock` for clients outside Kubernetes
      ports:
        - {port: 5432}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: matriarch-poolers
spec:
  podSelector:
    matchExpressions:
      - {key: matriarch.dev/pooler-of, operator: Exists}
  policyTypes: [Ingress]
  ingress:
    - from: # clients, and instances and Imports on port 7443 (authenticated by certificate)
        - podSelector: {}
      ports:
        - {port: 5432}
        - {port: 7443}
    - from: # Prometheus
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
      ports:
        - {port: 9187}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: matriarch-search
spec:
  podSelector:
    matchExpressions:
      - {key: matriarch.dev/search-of, operator: Exists} # the workers of SearchIndexes
  policyTypes: [Ingress]
  ingress:
    - from: # the operator
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: matriarch-system
      ports:
        - {port: 9187}
