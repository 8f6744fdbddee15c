# Page shipping, platform settings, and how backups read.
# The clusters `fresh-*` are new. `serving` has a requested physical Backup.
apiVersion: v1
kind: Secret
metadata: {name: s3}
stringData: {ACCESS_KEY_ID: unused, SECRET_ACCESS_KEY: unused}
---
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata: {name: fresh-pages}
spec:
  engine: sqlite
  storage: {size: 1Gi}
  backup:
    shipping: {method: pages}
    stores:
      - name: volume
        local: {size: 1Gi}
---
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata: {name: fresh-platform}
spec:
  version: "17"
  instances: 1
  storage: {size: 1Gi}
  seLinuxOptions: {level: "s0:c1,c2"}
  metadata:
    - pods: instances
      annotations: {karpenter.sh/do-not-disrupt: "true"}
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
# Only Jobs would connect to the store, and no Pod runs here.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata: {name: serving}
spec:
  version: "17"
  instances: 2
  storage: {size: 1Gi}
  backup:
    readFrom: connection
    stallTimeoutSeconds: 300
    walArchive: {store: s3, conditionalWrites: optional}
    stores:
      - name: s3
        s3: {bucket: backups, endpoint: "https://127.0.0.1:9", credentials: {secretName: s3}}
status:
  systemIdentifier: "7412345678901234576"
  readyInstances: 2
  conditions:
    - {type: Available, status: "True", reason: PrimaryServes, lastTransitionTime: &time "2026-03-01T02:00:00Z"}
    - {type: Ready, status: "True", reason: Healthy, lastTransitionTime: *time, observedGeneration: 1}
---
apiVersion: matriarch.dev/v1alpha1
kind: Backup
metadata: {name: requested}
spec: {cluster: serving, method: physical}
