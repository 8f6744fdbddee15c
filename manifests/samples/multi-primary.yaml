# Two writers, codepal-w1 and codepal-w2, each with three instances and its own failover. See docs/advanced/writers.md.
# The table settings are those of CodePal, whose migrations are in manifests/codepal/production/migrations. To deploy them:
#   kubectl create configmap codepal-migrations $(for d in manifests/codepal/production/migrations/*/; do
#     echo "--from-file=$(basename $d).sql=${d}migration.sql"; done)
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: codepal
spec:
  version: "17"
  instances: 3
  storage:
    size: 10Gi
  replication:
    mode: multi-primary
    multiPrimary:
      writers: 2
      # Only this writer may change tables with a second unique key, such as User with its email address.
      # Give the application the key home-uri of the Secret codepal-app, which leads to it.
      homeWriter: w1
      tables:
        # Random tokens never collide, so every writer may create them.
        - {name: Session, uniqueKeys: random}
        - {name: APIKey, uniqueKeys: random}
---
apiVersion: matriarch.dev/v1alpha1
kind: Migration
metadata:
  name: codepal
spec:
  cluster: codepal
  source:
    configMap:
      name: codepal-migrations
  backup:
    enabled: false # Remove this once the cluster has a store in spec.backup.
