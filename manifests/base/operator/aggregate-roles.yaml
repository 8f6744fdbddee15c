apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: matriarch-view
  labels:
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [matriarch.dev]
    resources: [databaseclusters, backups, backupschedules, restores, migrations, databases, databaseroles, maintenanceschedules, searchindexes, imports]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: matriarch-edit
  labels:
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [matriarch.dev]
    resources: [databaseclusters, databaseclusters/scale, backups, backupschedules, restores, migrations, databases, databaseroles, maintenanceschedules, searchindexes, imports]
    verbs: [create, update, patch, delete]
