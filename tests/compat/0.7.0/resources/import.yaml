# An Import into `serving`.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata: {name: serving}
spec:
  version: "17"
  instances: 2
  storage: {size: 1Gi}
status:
  systemIdentifier: "7412345678901234571"
  readyInstances: 2
  conditions:
    - {type: Available, status: "True", reason: PrimaryServes, lastTransitionTime: &time "2026-03-01T02:00:00Z"}
    - {type: Ready, status: "True", reason: Healthy, lastTransitionTime: *time, observedGeneration: 1}
---
apiVersion: v1
kind: Secret
metadata:
  name: serving-app
  labels: {matriarch.dev/cluster: serving}
stringData: {username: app, password: unused}
---
apiVersion: v1
kind: Secret
metadata:
  name: serving-backup-tls
  labels: {matriarch.dev/cluster: serving}
stringData: {ca.crt: unused}
---
# Only the worker would connect to the source, and no Pod runs here.
apiVersion: v1
kind: Secret
metadata: {name: old-database}
stringData: {uri: "postgresql://app:unused@db.invalid/shop"}
---
apiVersion: matriarch.dev/v1alpha1
kind: Import
metadata: {name: fresh}
spec:
  cluster: serving
  source: {secretName: old-database}
  stage: Following
  rollback: {enabled: false}
