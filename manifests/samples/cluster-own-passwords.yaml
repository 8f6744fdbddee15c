# Take both passwords from Secrets that you or another tool own. The cluster waits for them, follows their changes, and
# never writes or deletes them. See docs/cluster/passwords.md.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "17"
  instances: 3
  storage:
    size: 10Gi
  superuserAccess: true
  passwords:
    owner:
      secretKeyRef: {name: orders-db}
    superuser:
      secretKeyRef: {name: orders-admin, key: POSTGRES_PASSWORD}
  metadata:
    - secret: app  # Reflector may copy orders-app, and no other Secret, to the namespace shop.
      annotations:
        reflector.v1.k8s.emberstack.com/reflection-allowed: "true"
        reflector.v1.k8s.emberstack.com/reflection-allowed-namespaces: shop
        reflector.v1.k8s.emberstack.com/reflection-auto-enabled: "true"
