# The variables of this environment. docs/cluster/gitops.md explains the repository.
apiVersion: v1
kind: ConfigMap
metadata:
  name: settings
  namespace: flux-system
data:
  REGISTRY: registry.example.com/matriarch
  BACKUP_ENDPOINT: https://s3.example.com
  BACKUP_BUCKET: example-backups
  # Give each environment its own prefix, or a new one would start with the data of another.
  BACKUP_PREFIX: production
