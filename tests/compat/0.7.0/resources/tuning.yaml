# Timeouts, parameters and scheduling.
# `fresh-tuned` is a new cluster. `serving` has an undo of a span, and `idle` has an Import with exclusions.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata: {name: fresh-tuned}
spec:
  version: "17"
  instances: 1
  storage: {size: 1Gi}
  failover: {stallTimeout: 30s, silenceTimeout: 5s}
  parameters: {max_slot_wal_keep_size: 128MB, ssl_min_protocol_version: TLSv1.3, wal_level: replica}
  scheduling:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
          - matchExpressions: [{key: pool, operator: In, values: [database]}]
  pooler:
    parameters: {default_pool_size: 15}
    scheduling:
      nodeSelector: {pool: web}
      tolerations: [{key: web, operator: Exists}]
      spread: [{topologyKey: topology.kubernetes.io/zone}]
---
apiVersion: v1
kind: Secret
metadata: {name: s3}
stringData: {ACCESS_KEY_ID: unused, SECRET_ACCESS_KEY: unused}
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
  systemIdentifier: "7412345678901234572"
  readyInstances: 2
  conditions:
    - {type: Available, status: "True", reason: PrimaryServes, lastTransitionTime: &time "2026-03-01T02:00:00Z"}
    - {type: Ready, status: "True", reason: Healthy, lastTransitionTime: *time, observedGeneration: 1}
  recoveryWindow:
    since: "2026-03-01T02:10:00Z"
    until: "2026-03-01T15:00:00Z"
    store: s3
    place: s3://backups/tuning/serving-7412345678901234572 at https://s3.invalid
---
apiVersion: matriarch.dev/v1alpha1
kind: Backup
metadata: {name: complete}
spec: {cluster: serving, method: physical}
status:
  phase: Complete
  id: abcdefghij
  backupName: backup-2026-03-01T02:00:00.000Z-abcdefghij.physical.enc
  startedAt: "2026-03-01T02:00:00Z"
  finishedAt: "2026-03-01T02:10:00Z"
  lsn: 0/2000148
  manifestSha256: abababababababababababababababababababababababababababababababab
  postgresVersion: "17.11"
  systemIdentifier: "7412345678901234572"
  folder: tuning/serving-7412345678901234572
  keySecret: {name: serving-backup-key}
  store:
    name: s3
    s3: {bucket: backups, endpoint: "https://s3.invalid", credentials: {secretName: s3}}
---
apiVersion: matriarch.dev/v1alpha1
kind: BackupSchedule
metadata: {name: nightly}
spec:
  cluster: serving
  cron: "0 2 29 2 *"
  immediate: false
  retention: {storeDays: 36500}
---
apiVersion: matriarch.dev/v1alpha1
kind: Restore
metadata: {name: span}
spec:
  source: {backup: {name: complete}}
  target: {cluster: serving}
  undo:
    all: true
    since: "2026-03-01T14:05:02Z"
    until: "2026-03-01T14:05:09Z"
    database: app
    tables: [invoice]
    columns: [invoice.status]
    deleteInserted: true
---
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata: {name: idle}
spec:
  version: "17"
  instances: 2
  storage: {size: 1Gi}
status:
  systemIdentifier: "7412345678901234573"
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
metadata: {name: fresh-partial}
spec:
  cluster: idle
  source: {secretName: old-database}
  stage: Following
  rollback: {enabled: false}
  exclude: {schemas: [provider], tables: [public.log], extensions: [pg_trgm]}
