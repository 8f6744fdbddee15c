# An on-demand backup. Deleting this resource does not delete the backup from the store.
#   kubectl wait --for=condition=Complete --timeout=1h bak/orders-before-release
apiVersion: matriarch.dev/v1alpha1
kind: Backup
metadata:
  name: orders-before-release
spec:
  cluster: orders
  # `physical` copies the files of an instance instead of dumping SQL, which is faster for a large database.
  method: logical
