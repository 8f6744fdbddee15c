# Holds the certificate that the REST API generates. All replicas share it, and it outlives their Pods.
apiVersion: v1
kind: Secret
metadata:
  name: matriarch-web-tls
---
# Holds ca.crt, the CA certificate that clients use to verify the REST API.
apiVersion: v1
kind: ConfigMap
metadata:
  name: matriarch-web-ca
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: matriarch-web
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [matriarch-web-tls]
    verbs: [get, patch]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [matriarch-web-ca]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: matriarch-web
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: matriarch-web
subjects:
  - kind: ServiceAccount
    name: matriarch-web
    namespace: matriarch-system
---
# Any authenticated user can read the public CA certificate.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: matriarch-web-ca
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [matriarch-web-ca]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: matriarch-web-ca
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: matriarch-web-ca
subjects:
  - apiGroup: rbac.authorization.k8s.io
    kind: Group
    name: system:authenticated
