# Isolate the cluster `orders` in an emergency. Only traffic with its own Pods, the operator, DNS and the API server is
# allowed. This requires a network plugin that enforces NetworkPolicies, and no other policy may admit clients; see
# docs/backup/emergencies.md. To end the isolation, delete this policy and apply the others again.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: isolate-orders
spec:
  podSelector:
    matchLabels:
      matriarch.dev/cluster: orders
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              matriarch.dev/cluster: orders
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: matriarch-system
  egress: # blocks other destinations, such as a bucket, unless they use a port of the last rule
    - to:
        - podSelector:
            matchLabels:
              matriarch.dev/cluster: orders
    - to: # DNS
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: kube-system
    # The API server, without which the cluster shuts down. These ports are open to every address, so data can still
    # leave through them and WAL archiving continues. docs/backup/emergencies.md explains how to restrict them.
    - ports:
        - port: 443
        - port: 6443
