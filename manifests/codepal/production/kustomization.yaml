# CodePal on PostgreSQL. Name your bucket in store.yaml, and create the Secrets codepal-s3 and codepal-backup-key.
# See docs/backup/stores.md, "Encryption", for the key.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: codepal-production
resources: [../base, logical-backups.yaml, security.yaml]
# For row-level security, add `components: [../row-security]`.
patches:
  - path: cluster.yaml
  - path: store.yaml
  - path: physical-backups.yaml
  - path: application.yaml
generatorOptions:
  annotations: {kustomize.toolkit.fluxcd.io/substitute: disabled} # or Flux would change the SQL
# The ConfigMap's name ends in a hash of its files, so a new line here changes the Migration and starts a release.
configMapGenerator:
  - name: codepal-migrations
    files:
      - 20250709035454_init_auth.sql=migrations/20250709035454_init_auth/migration.sql
      - 20250709040211_add_user_password.sql=migrations/20250709040211_add_user_password/migration.sql
      - 20250709202604_add_project_models.sql=migrations/20250709202604_add_project_models/migration.sql
