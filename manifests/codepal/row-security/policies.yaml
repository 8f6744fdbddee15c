# The application must name its user in every transaction, as `asUser` in ../app/database.js does.
# Without that, it sees only public projects, and cannot create any.
apiVersion: matriarch.dev/v1alpha1
kind: Database
metadata:
  name: codepal
spec:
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
