# Roles for users of the REST API and the dashboard. Apply them in each namespace with databases, and bind them:
#   kubectl create serviceaccount support
#   kubectl create rolebinding support --role=database-viewer --serviceaccount=default:support
#   kubectl create token support

# Sees everything except query text and logs, and changes nothing. Prefer it to `view`: the Pods' logs have row values.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: database-viewer
rules:
  - apiGroups: [matriarch.dev]
    resources: [databaseclusters, backups, backupschedules, restores, migrations, maintenanceschedules]
    verbs: [get, list]
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
  # Optional: shows the current primary even while the operator is down.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, list]
---
# In addition to database-viewer: sees the text and plans of queries, without literal values. List the Secret
# <cluster>-insights of each cluster. Without resourceNames, this Role would expose every Secret in the namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: database-query-reader
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [orders-insights]
    verbs: [get]
---
# In addition to database-viewer: reads metrics and findings with `matriarch dashboard` or `matriarch insights`, which
# reach the monitors through the API server. It allows a GET on any port of any Pod in the namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: database-monitor-reader
rules:
  - apiGroups: [""]
    resources: [pods/proxy]
    verbs: [get]
---
# In addition to database-viewer: reads the maintenance reports, and the objects that the security audit examines. It
# allows reading every ConfigMap in the namespace. The checks that need Secrets or cluster-wide objects stay unchecked.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: database-reviewer
rules:
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods, persistentvolumeclaims]
    verbs: [list]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [list]
  - apiGroups: [matriarch.dev]
    resources: [databases]
    verbs: [list]
---
# In addition to database-viewer: backs up, restores, drills, promotes, synchronizes and cancels statements. Creating
# Restores and patching let a user replace data, and run any image with any Secret in the namespace. Bind this Role only
# to accounts that you would give the `edit` role.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: database-operator
rules:
  - apiGroups: [matriarch.dev]
    resources: [backups, restores]
    verbs: [create]
  - apiGroups: [matriarch.dev]
    resources: [databaseclusters, backupschedules]
    verbs: [patch]
