# Each kind of cluster, and the resources that work inside a database.
# The clusters `fresh-*` are new. `serving` has a pending Migration, and `idle` has requested maintenance.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: serving-backup
  labels: {matriarch.dev/cluster: serving}
---
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata: {name: fresh-sqlite}
spec:
  engine: sqlite
  storage: {size: 1Gi}
---
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata: {name: fresh-cached}
spec:
  version: "18"
  instances: 1
  storage: {size: 1Gi}
  cache: {memory: 256Mi}
---
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata: {name: fresh-writers}
spec:
  version: "17"
  instances: 1
  storage: {size: 1Gi}
  replication:
    mode: multi-primary
    multiPrimary: {writers: 2}
---
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata: {name: fresh-sharded}
spec:
  version: "17"
  instances: 1
  storage: {size: 1Gi}
  replication:
    mode: sharded
    sharded: {engine: fdw, shards: 2}
---
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata: {name: serving}
spec:
  version: "17"
  instances: 2
  storage: {size: 1Gi}
status:
  systemIdentifier: "7412345678901234569"
  readyInstances: 2
  conditions:
    - {type: Available, status: "True", reason: PrimaryServes, lastTransitionTime: &time "2026-03-01T02:00:00Z"}
    - {type: Ready, status: "True", reason: Healthy, lastTransitionTime: *time, observedGeneration: 1}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: schema}
data: {001_init.sql: CREATE TABLE item (id integer)}
---
apiVersion: matriarch.dev/v1alpha1
kind: Migration
metadata: {name: schema}
spec:
  cluster: serving
  tool: sql
  source: {configMap: {name: schema}}
  backup: {enabled: false}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: idle-backup
  labels: {matriarch.dev/cluster: idle}
---
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata: {name: idle}
spec:
  version: "17"
  instances: 2
  storage: {size: 1Gi}
status:
  systemIdentifier: "7412345678901234570"
  readyInstances: 2
  conditions:
    - {type: Available, status: "True", reason: PrimaryServes, lastTransitionTime: &time "2026-03-01T02:00:00Z"}
    - {type: Ready, status: "True", reason: Healthy, lastTransitionTime: *time, observedGeneration: 1}
---
apiVersion: matriarch.dev/v1alpha1
kind: MaintenanceSchedule
metadata:
  name: nightly
  annotations: {matriarch.dev/maintain: 1 cleanup}
spec:
  cluster: idle
  cleanup:
    - {table: Session, column: expires}
    - {table: Event, column: createdAt, olderThanDays: 30}
    - {table: Token, column: validUntil, olderThanDays: 0}
---
# These three name a missing cluster, because their reconcilers would otherwise connect to PostgreSQL.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseRole
metadata: {name: analytics}
spec: {cluster: absent, name: analytics, preset: read-only}
---
apiVersion: matriarch.dev/v1alpha1
kind: Database
metadata: {name: app}
spec:
  cluster: absent
  audit: {tables: [item]}
---
apiVersion: matriarch.dev/v1alpha1
kind: SearchIndex
metadata: {name: items}
spec:
  cluster: absent
  table: item
  columns: [id]
  target: {url: "https://127.0.0.1:9", index: items}
