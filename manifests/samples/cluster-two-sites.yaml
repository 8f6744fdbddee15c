# The primary site of a pair that `matriarch site switchover` can exchange. The other site has the same objects, with
# `enabled: true` and this site's address as `host` and `externalName`. See docs/backup/second-site.md.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
  annotations:
    matriarch.dev/client-service: db
spec:
  version: "17"
  instances: 3
  replica:
    enabled: false
    source: # followed after a switchover
      host: orders.west.example.com
      sslMode: verify-ca
      secret:
        name: orders-peer-tls # a copy of the other site's orders-replica-tls
  services:
    - name: rw
      type: LoadBalancer
      loadBalancerSourceRanges: [10.0.0.0/8]
  replication:
    replicaClusterWalHours: 24 # covers an outage of the other site, within a fifth of the volume
  storage:
    size: 50Gi
---
# Clients connect to this name.
apiVersion: v1
kind: Service
metadata:
  name: db
spec:
  type: ExternalName
  externalName: orders-rw.prod.svc.cluster.local # replace prod with this namespace
