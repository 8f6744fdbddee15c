# CodePal on two shards with Citus. Projects and their rows are sharded, and all other tables are copied to every shard.
# The image must have Citus; see docs/advanced/shards.md. Deploy the schema with a Migration for the cluster `projects`.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: projects
spec:
  version: "17"
  image: registry.example/matriarch/postgres-citus:17
  instances: 3
  storage:
    size: 50Gi
  replication:
    mode: sharded
    sharded:
      engine: citus
      shards: 2
      tables:
        - {name: Project, key: id}
        # These primary keys are random and lack the shard key, so each bucket enforces them by itself.
        - {name: ProjectFile, key: projectId, unenforced: true}
        - {name: ProjectMember, key: projectId, unenforced: true}
