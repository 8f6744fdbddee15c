# CodePal with the engine fdw. For new clusters, use Citus as in sharded.yaml.
# A project, its members and its files share a shard. Users and sessions are
# reference tables. See docs/advanced/fdw.md. Create the ConfigMap from the root of this repository:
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
      engine: fdw
      shards: 2
      # `unenforced` accepts that the foreign keys to User are not checked, and that the id of a member or a file is
      # unique only within its bucket. CodePal's ids are random.
      tables:
        - {name: Project, key: id, unenforced: true}
        - {name: ProjectMember, key: projectId, unenforced: true}
        - {name: ProjectFile, key: projectId, unenforced: true}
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
