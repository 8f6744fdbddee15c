# Two roles, a tenant policy and an audit trail. Each table is protected as soon as a migration creates it:
#   kubectl wait --for=condition=TablesProtected mdb/codepal
#
# The application names its user in every transaction. Without that, it sees only public projects:
#   SELECT set_config('app.user_id', 'the user''s id', true);
apiVersion: matriarch.dev/v1alpha1
kind: Database
metadata:
  name: codepal
spec:
  cluster: codepal
  name: app
  rowSecurity:
    - table: Project
      policies:
        - name: own
          using: '"ownerId" = current_setting(''app.user_id'', true)'
        - name: member
          command: SELECT
          using: |
            visibility = 'public'
            OR id IN (SELECT "projectId" FROM "ProjectMember" WHERE "userId" = current_setting('app.user_id', true))
    - table: ProjectFile
      policies:
        # The subquery returns only the projects that the policies above allow.
        - name: read
          command: SELECT
          using: EXISTS (SELECT FROM "Project" p WHERE p.id = "projectId")
        - name: own
          using: |
            EXISTS (SELECT FROM "Project" p WHERE p.id = "projectId" AND p."ownerId" = current_setting('app.user_id', true))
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
