# Runs Alembic from the application's image, and restores the backup if it fails. After the rehearsal, the application
# is stopped from before the last backup until the end, so that a restore discards none of its writes.
apiVersion: matriarch.dev/v1alpha1
kind: Migration
metadata:
  name: billing
spec:
  cluster: orders
  source:
    image:
      name: registry.example/billing:2.0
  tool: command
  command: [alembic, upgrade, head]
  env:
    # The rehearsal gets `value`. Only the deploy gets the Secret.
    - name: SECRET_KEY
      value: rehearsal
      secretKeyRef: {name: billing, key: secret-key}
  onFailure: restore
  applicationSelector:
    matchLabels: {app: billing}
