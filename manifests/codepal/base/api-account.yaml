# The account for the REST calls. Creating Restores and patching clusters let it replace data, and run any image with any
# Secret in the namespace. manifests/samples/api-roles.yaml has narrower Roles.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: codepal-admin
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: codepal-admin
rules:
  - apiGroups: [matriarch.dev]
    resources: [databaseclusters, backups, backupschedules, restores, migrations, maintenanceschedules]
    verbs: [get, list]
  - apiGroups: [matriarch.dev]
    resources: [backups, restores]
    verbs: [create]
  - apiGroups: [matriarch.dev]
    resources: [databaseclusters]
    verbs: [patch]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, list]
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: codepal-admin
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: codepal-admin}
subjects:
  - {kind: ServiceAccount, name: codepal-admin}
