# The CodePal application on two shards with Citus. A project, its members and its files share a shard. They refer to
# User, which is therefore copied to every shard. The other tables stay on the coordinator.
# This needs a release from `make release CITUS=1`; see docs/advanced/shards.md.
# Create the ConfigMap from the root of this repository:
#   kubectl create configmap codepal-migrations $(for m in manifests/codepal/production/migrations/*/; do
#     echo --from-file=$(basename $m).sql=${m}migration.sql; done)
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: codepal
spec:
  version: "17"
  instances: 3  # for the coordinator, and for each shard
  storage: {size: 1Gi}
  resources:
    requests: {cpu: 50m, memory: 256Mi}
  replication:
    mode: sharded
    sharded:
      engine: citus
      shards: 2
      unlistedTables: coordinator
      tables:
        - {name: Project, key: id}
        # These primary keys are random and lack the shard key, so each bucket enforces them by itself.
        - {name: ProjectMember, key: projectId, unenforcedKeys: [ProjectMember_pkey]}
        - {name: ProjectFile, key: projectId, unenforcedKeys: [ProjectFile_pkey]}
---
apiVersion: matriarch.dev/v1alpha1
kind: Migration
metadata:
  name: codepal
spec:
  cluster: codepal
  source:
    configMap: {name: codepal-migrations}
  backup: {enabled: false}  # This cluster has no backup store.
