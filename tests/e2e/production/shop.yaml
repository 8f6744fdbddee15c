# What the shop keeps in Git. The test adds the store, the Secrets, the migration files and the application.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata: {name: shop}
spec:
  version: "17"
  instances: 2
  storage: {size: 2Gi}
  resources: {requests: {cpu: 50m, memory: 256Mi}}
  bootstrap: {fromStore: IfPresent}
  pooler: {instances: 1, minConnections: 1, maxConnections: 1} # so that all clients share one server connection
  backup:
    encryption: {keySecret: {name: encryption, key: key}}
---
apiVersion: matriarch.dev/v1alpha1
kind: Database
metadata: {name: app}
spec:
  cluster: shop
  extensions: [{name: vector}, {name: pg_cron}, {name: pgaudit}]
  rowSecurity:
    - table: Order
      policies: [{name: own, using: '"userId"::text = current_setting(''app.user_id'', true)'}]
    - table: Session
      policies: [{name: own, using: '"userId"::text = current_setting(''app.user_id'', true)'}]
  audit: {tables: [User, Order], redact: [password_hash]}
---
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseRole
metadata: {name: owner}
spec: {cluster: shop, name: app, password: {rotateEveryDays: 30}}
---
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseRole
metadata: {name: office}
spec: {cluster: shop, name: office, preset: read-write, bypassRowSecurity: true}
---
apiVersion: matriarch.dev/v1alpha1
kind: Migration
metadata: {name: shop}
spec:
  cluster: shop
  rehearse: true
  onFailure: restore
  applicationSelector: {matchLabels: {app: works}}
---
apiVersion: matriarch.dev/v1alpha1
kind: MaintenanceSchedule
metadata: {name: shop}
spec:
  cluster: shop
  cleanup: [{table: Session, column: expiresAt}]
---
apiVersion: matriarch.dev/v1alpha1
kind: BackupSchedule
metadata: {name: shop}
spec:
  cluster: shop
  method: physical
  cron: 0 1 * * *
  immediate: false
  drill:
    cron: 0 5 * * 0
    queries: [{name: users, sql: SELECT count(*) FROM public."User", expect: "12"}]
