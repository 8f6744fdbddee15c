# Clusters with backups, a schedule and a Restore.
# `fresh` is a new cluster whose store has proved empty. Its key is one that 0.7.0 generated.
# `serving` has a primary, backups and a drill. `idle` is due for repository maintenance.
apiVersion: v1
kind: Secret
metadata: {name: s3}
stringData: {ACCESS_KEY_ID: unused, SECRET_ACCESS_KEY: unused, ca.crt: unused}
---
apiVersion: v1
kind: Secret
metadata: {name: gcs}
stringData: {key.json: "{}"}
---
apiVersion: v1
kind: Secret
metadata: {name: serving-backup-key}
stringData: {key: "0000000000000000000000000000000000000000000000000000000000000000"}
---
apiVersion: v1
kind: Secret
metadata:
  name: fresh-backup-key
  labels:
    app.kubernetes.io/component: backup
    app.kubernetes.io/instance: fresh
    app.kubernetes.io/managed-by: matriarch
    app.kubernetes.io/name: matriarch
    matriarch.dev/backup-of: fresh
    matriarch.dev/job: key
  annotations: {argocd.argoproj.io/sync-options: Prune=false, matriarch.dev/key-id: 0123456789abcdef}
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
metadata: {name: fresh}
spec:
  version: "17"
  instances: 1
  storage: {size: 1Gi}
  pooler: {mode: both}
  superuserAccess: true
  backup:
    stores:
      - name: s3
        s3: {bucket: backups, endpoint: "https://127.0.0.1:9", credentials: {secretName: s3}}
status:
  bootstrap: {phase: Empty}
---
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata: {name: serving}
spec:
  version: "17"
  instances: 2
  storage: {size: 1Gi}
  objectives: {rpo: 15m, rto: 1h}
  backup:
    walArchive: {store: s3}
    stores:
      - name: s3
        s3: {bucket: backups, endpoint: "https://127.0.0.1:9", credentials: {secretName: s3}, ca: {secretName: s3}}
      - name: gcs
        gcs: {bucket: backups, endpoint: "https://127.0.0.1:9", credentials: {secretName: gcs}}
status:
  systemIdentifier: "7412345678901234567"
  readyInstances: 2
  leadership: {epoch: 2}
  conditions:
    - {type: Available, status: "True", reason: PrimaryServes, lastTransitionTime: &time "2026-03-01T02:00:00Z"}
    - {type: ArchivingWal, status: "True", reason: Archiving, lastTransitionTime: *time}
  instanceStatuses:
    - {name: serving-2, lagSeconds: 1, summariesBehindBytes: 1}
  walArchive: {pending: 0, lastStoredAt: *time}
---
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata: {name: idle}
spec:
  version: "17"
  instances: 2
  storage: {size: 1Gi}
  backup:
    walArchive: {store: s3}
    stores:
      - name: s3
        s3: {bucket: backups, endpoint: "https://127.0.0.1:9", credentials: {secretName: s3}}
status:
  systemIdentifier: "7412345678901234568"
  readyInstances: 2
  walArchive: {lastSegment: "000000010000000000000009"}
  backup:
    stores:
      - name: s3
        place: s3://backups/backups/idle-7412345678901234568 at https://127.0.0.1:9
        run: 1
        wal: {gaps: []}
---
apiVersion: matriarch.dev/v1alpha1
kind: Backup
metadata:
  name: complete
  labels: {matriarch.dev/schedule: nightly}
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
  systemIdentifier: "7412345678901234567"
  folder: backups/serving-7412345678901234567
  keySecret: {name: serving-backup-key}
  store:
    name: s3
    s3: {bucket: backups, endpoint: "https://127.0.0.1:9", credentials: {secretName: s3}, ca: {secretName: s3}}
---
apiVersion: matriarch.dev/v1alpha1
kind: Backup
metadata: {name: failed}
spec: {cluster: serving}
status: {phase: Failed, finishedAt: "2026-03-01T01:00:00Z", folder: backups/serving-7412345678901234567}
---
apiVersion: matriarch.dev/v1alpha1
kind: Backup
metadata: {name: requested}
spec: {cluster: serving, store: gcs}
---
apiVersion: matriarch.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: nightly
  annotations: {matriarch.dev/drill: now}
spec:
  cluster: serving
  method: physical
  cron: "0 2 29 2 *"
  drill: {cron: "0 5 29 2 *"}
status:
  lastDrill: &drill
    result: Passed
    reason: DrillPassed
    startedAt: "2026-03-01T05:00:00Z"
    finishedAt: "2026-03-01T05:01:00Z"
    downloadSeconds: 1
    replaySeconds: 1
    checkSeconds: 1
    rtoSeconds: 2
    rpoSeconds: 1
  drills: [*drill]
---
apiVersion: matriarch.dev/v1alpha1
kind: Restore
metadata: {name: requested}
spec:
  source: {backup: {name: complete}}
  target: {cluster: restored}
  recoveryTarget: {to: latest}
