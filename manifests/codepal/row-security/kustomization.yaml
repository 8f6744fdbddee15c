# Optional: PostgreSQL itself limits each user to their own projects. See docs/cluster/prisma.md, "Row-level security".
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - path: policies.yaml
