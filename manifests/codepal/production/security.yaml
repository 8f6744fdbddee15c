# An audit trail and two roles. Each table is audited as soon as a migration creates it:
#   kubectl wait --for=condition=TablesProtected mdb/codepal
# The component ../row-security adds policies to this Database.
apiVersion: matriarch.dev/v1alpha1
kind: Database
metadata:
  name: codepal
spec:
  cluster: codepal
  name: app
  audit:
    tables: [User, Project, ProjectMember, APIKey]
    redact: [hashedPassword, key]
    retentionDays: 365
---
# Reads all present and future tables of the schema `public`, across tenants.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseRole
metadata:
  name: analytics-user
spec:
  cluster: codepal
  name: analytics_user
  preset: read-only
  bypassRowSecurity: true
---
# For backups with your own pg_dump. The operator's backups do not need it.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseRole
metadata:
  name: backup-user
spec:
  cluster: codepal
  name: backup_user
  preset: backup
