# A ServiceAccount that can create and monitor backups through the REST API, but cannot restore. Get a token with:
#   kubectl create token backups
# Adding `create` for restores lets it replace the data of every cluster in its namespace, and run any image with any
# Secret there. Grant that only to accounts that you would give the `edit` role.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: backups
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: backups
rules:
  - apiGroups: [matriarch.dev]
    resources: [databaseclusters, backups, backupschedules, restores, migrations]
    verbs: [get, list]
  - apiGroups: [matriarch.dev]
    resources: [backups]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: backups
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: backups
subjects:
  - kind: ServiceAccount
    name: backups
    # The namespace in which you apply these three objects.
    namespace: default
