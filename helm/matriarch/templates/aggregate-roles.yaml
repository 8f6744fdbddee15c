{{- if and .Values.rbac.create .Values.rbac.aggregateClusterRoles }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "matriarch.fullname" . }}-view
  labels:
    {{- include "matriarch.labels" . | nindent 4 }}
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
  name: {{ include "matriarch.fullname" . }}-edit
  labels:
    {{- include "matriarch.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [matriarch.dev]
    resources: [databaseclusters, databaseclusters/scale, backups, backupschedules, restores, migrations, databases, databaseroles, maintenanceschedules, searchindexes, imports]
    verbs: [create, update, patch, delete]
{{- end }}
