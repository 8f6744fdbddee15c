{{- if .Values.rbac.create }}
{{- $scope := ternary "Role" "ClusterRole" (ne .Values.watchNamespace "") }}
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $scope }}
metadata:
  name: {{ include "matriarch.fullname" . }}
  {{- if .Values.watchNamespace }}
  namespace: {{ .Values.watchNamespace | quote }}
  {{- end }}
  labels:
    {{- include "matriarch.labels" . | nindent 4 }}
rules:
  {{- if not .Values.watchNamespace }}
  # The security audit checks whether volumes are encrypted.
  - apiGroups: [storage.k8s.io]
    resources: [storageclasses]
    verbs: [get]
  # The InstancesSpread condition compares the nodes' zones. Only these two permissions are cluster-scoped.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list]
  {{- end }}
  # Users write these resources. The operator also creates a schedule's Backups, a Restore's new cluster,
  # and the Backup and Restore of a Migration.
  - apiGroups: [matriarch.dev]
    resources: [databaseclusters, backups, backupschedules, restores, migrations, databases, databaseroles, maintenanceschedules, searchindexes, imports]
    verbs: [get, list, watch]
  - apiGroups: [matriarch.dev]
    resources: [databaseclusters, backups, restores]
    verbs: [create]
  - apiGroups: [matriarch.dev]
    resources: [backups]
    verbs: [delete, patch]
  # The operator manages the members of a multi-primary or sharded cluster, and their schedules.
  - apiGroups: [matriarch.dev]
    resources: [databaseclusters]
    verbs: [delete, patch]
  - apiGroups: [matriarch.dev]
    resources: [backupschedules]
    verbs: [create, delete, patch]
  # A finalizer lets the operator drop a database or role whose deletion policy asks for that, and the slot of a SearchIndex or Import.
  - apiGroups: [matriarch.dev]
    resources: [databases, databaseroles, searchindexes, imports]
    verbs: [patch]
  # A MaintenanceSchedule requests restore drills with an annotation.
  - apiGroups: [matriarch.dev]
    resources: [backupschedules]
    verbs: [patch]
  # The operator marks a Restore when it starts, so that a copy without its status does not run again.
  # A failed conversion deletes the unfinished Restore of its first member.
  - apiGroups: [matriarch.dev]
    resources: [restores]
    verbs: [patch, delete]
  - apiGroups: [matriarch.dev]
    resources: [databaseclusters/status, backups/status, backupschedules/status, restores/status, migrations/status, databases/status, databaseroles/status, maintenanceschedules/status, searchindexes/status, imports/status]
    verbs: [get, patch]
  # Needed to set blockOwnerDeletion where the API server enforces owner reference permissions.
  - apiGroups: [matriarch.dev]
    resources: [databaseclusters/finalizers, backups/finalizers, backupschedules/finalizers, restores/finalizers, migrations/finalizers, databases/finalizers, databaseroles/finalizers, maintenanceschedules/finalizers, searchindexes/finalizers, imports/finalizers]
    verbs: [update]
  # The objects that make up a cluster. Each cluster's Role gives its agents some of these permissions for its own
  # objects, and the operator can grant only permissions that it has.
  - apiGroups: [""]
    resources: [pods, persistentvolumeclaims, services, configmaps, serviceaccounts]
    verbs: [get, list, watch, create, patch, delete]
  # The error and security log reviews of a MaintenanceSchedule.
  - apiGroups: [""]
    resources: [pods/log]
    verbs: [get]
  # Granted to a cluster's agents for its pooler Pods, which they mark as not ready when a node is lost.
  - apiGroups: [""]
    resources: [pods/status]
    verbs: [patch]
  - apiGroups: [batch]
    resources: [jobs]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [apps]
    resources: [deployments]
    verbs: [get, list, watch, create, patch, delete]
  # An in-place Restore scales the selected application to zero while it runs.
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, list, patch]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [roles, rolebindings]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, list, watch, create, update, patch, delete]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, list, watch, create, update, patch, delete]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [get, list, watch, create, update, patch, delete]
  # OpenShift requires this to write Pod addresses into an EndpointSlice. It has no effect elsewhere.
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices/restricted]
    verbs: [create]
  # The security audit checks whether the network is restricted.
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [list]
  - apiGroups: [""]
    resources: [events]
    verbs: [get, create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $scope }}Binding
metadata:
  name: {{ include "matriarch.fullname" . }}
  {{- if .Values.watchNamespace }}
  namespace: {{ .Values.watchNamespace | quote }}
  {{- end }}
  labels:
    {{- include "matriarch.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ $scope }}
  name: {{ include "matriarch.fullname" . }}
subjects:
  - kind: ServiceAccount
    name: {{ include "matriarch.serviceAccount" . }}
    namespace: {{ .Release.Namespace }}
{{- end }}
