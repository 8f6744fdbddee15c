# An own server certificate, own pg_hba rules and a locale. See docs/cluster/security.md for the cert-manager Certificate that
# writes the Secret. Until that Secret exists, clients see the operator's certificate.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "17"
  instances: 3
  storage:
    size: 10Gi
  tls:
    secretName: orders-server
  pgHba:
    # The first matching line applies. Include the Pod network, where poolers and Migrations run.
    - hostssl app app 10.0.0.0/8 scram-sha-256
    - host all all all reject
  bootstrap:
    locale: de_DE.UTF-8
