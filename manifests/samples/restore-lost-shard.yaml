# Restore one shard whose volumes are gone. The other members keep their data. See docs/advanced/members.md.
apiVersion: matriarch.dev/v1alpha1
kind: Restore
metadata:
  name: lost-shard
spec:
  source:
    schedule:
      name: orders-nightly # the parent's
  target:
    cluster: orders-s2
  inPlace:
    confirm: orders-s2
    # The shard's last commits may not have been archived. Without this, the Restore only reports where the archive ends.
    acceptDataLoss: true
