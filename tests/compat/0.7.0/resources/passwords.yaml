# The user's own passwords, metadata, and Citus.
# The clusters `fresh-*` are new. `serving` has a Migration with a physical backup, and `idle` has an Import.
apiVersion: v1
kind: Secret
metadata: {name: fresh-passwords-app}  # With this name, the generated Secret gets the suffix -connection.
stringData: {password: unused, POSTGRES_PASSWORD: unused}
---
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata: {name: fresh-passwords}
spec:
  version: "17"
  instances: 1
  storage: {size: 1Gi}
  disruptionBudget: false
  superuserAccess: true
  passwords:
    owner:
      secretKeyRef: {name: fresh-passwords-app}
    superuser:
      secretKeyRef: {name: fresh-passwords-app, key: POSTGRES_PASSWORD}
  metadata:
    - secret: app
      annotations: {example.com/replicate-to: shop}
  scheduling:
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector: {matchLabels: {app: batch}}
---
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata: {name: fresh-citus}
spec:
  version: "17"
  instances: 1
  storage: {size: 1Gi}
  replication:
    mode: sharded
    sharded: {engine: citus, shards: 2, unlistedTables: coordinator, referenceTables: [country]}
---
apiVersion: v1
kind: Secret
metadata: {name: s3}
stringData: {AWS_ACCESS_KEY_ID: unused, AWS_SECRET_ACCESS_KEY: unused}
---
apiVersion: v1
kind: Secret
metadata: {name: serving-backup-key}
stringData: {key: "0000000000000000000000000000000000000000000000000000000000000000"}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: serving-backup
  labels: {matriarch.dev/cluster: serving}
---
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata: {name: searching}
spec:
  version: "17"
  instances: 1
  storage: {size: 1Gi}
  bootstrap: {fromStore: IfPresent}
  backup:
    encryption: {keySecret: {name: serving-backup-key}}
    stores:
      - name: s3
        s3: {bucket: backups, endpoint: "https://127.0.0.1:9", credentials: {secretName: s3}}
---
# Only Jobs and the Import's worker would connect to the store and the source, and no Pod runs here.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata: {name: serving}
spec:
  version: "17"
  instances: 2
  storage: {size: 1Gi}
  backup:
    walArchive: {store: s3}
    stores:
      - name: s3
        s3: {bucket: backups, endpoint: "https://s3.invalid", credentials: {secretName: s3}}
status:
  systemIdentifier: "7412345678901234574"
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
  database: app
  tool: sql
  source: {configMap: {name: schema}}
  backup: {method: physical}
---
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata: {name: idle}
spec:
  version: "17"
  instances: 2
  storage: {size: 1Gi}
status:
  systemIdentifier: "7412345678901234575"
  readyInstances: 2
  conditions:
    - {type: Available, status: "True", reason: PrimaryServes, lastTransitionTime: &time "2026-03-01T02:00:00Z"}
    - {type: Ready, status: "True", reason: Healthy, lastTransitionTime: *time, observedGeneration: 1}
---
apiVersion: v1
kind: Secret
metadata:
  name: idle-app
  labels: {matriarch.dev/cluster: idle}
stringData: {username: app, password: unused}
---
apiVersion: v1
kind: Secret
metadata:
  name: idle-backup-tls
  labels: {matriarch.dev/cluster: idle}
stringData: {ca.crt: unused}
---
apiVersion: v1
kind: Secret
metadata: {name: old-database}
stringData: {uri: "postgresql://app:unused@db.invalid/shop"}
---
apiVersion: matriarch.dev/v1alpha1
kind: Import
metadata: {name: fresh-named}
spec:
  cluster: idle
  database: app
  source: {secretName: old-database}
  stage: Following
  rollback: {enabled: false}
