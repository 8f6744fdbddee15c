# Allow `postgres` to log in with the password in the Secret `orders-superuser`. This is off by default; turn it off
# again when you are done.
# Applying this file over an existing cluster removes its other settings. Add `superuserAccess` to your own manifest, or
# run:
#   kubectl patch dbc orders --type merge -p '{"spec":{"superuserAccess":true}}'
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "17"
  instances: 3
  superuserAccess: true
  storage:
    size: 10Gi
