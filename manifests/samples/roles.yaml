# Roles for the cluster `orders`. Each gets a Secret <name>-credentials. See docs/cluster/roles.md.
# The role `billing` waits for its table, and for its password:
#   kubectl create secret generic billing-password --from-file=password=FILE
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseRole
metadata:
  name: orders-analytics
spec:
  cluster: orders
  name: analytics_user
  preset: read-only
  connectionLimit: 10
  password:
    rotateEveryDays: 90
---
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseRole
metadata:
  name: orders-backup
spec:
  cluster: orders
  name: backup_user
  preset: backup
---
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseRole
metadata:
  name: orders-worker
spec:
  cluster: orders
  name: worker
  preset: read-write
  protectMigrationHistory: true
---
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseRole
metadata:
  name: orders-billing
spec:
  cluster: orders
  name: billing
  grants:
    - tables: [Invoice]
      privileges: [SELECT, INSERT, UPDATE]
  password:
    secretKeyRef:
      name: billing-password
  deletionPolicy: Delete
---
# A DatabaseRole that names the cluster's owner rotates the application's Secret, orders-app.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseRole
metadata:
  name: orders-owner
spec:
  cluster: orders
  name: app
  password:
    rotateEveryDays: 30
