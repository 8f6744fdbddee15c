# The ConfigMap's name ends in a hash of its files. A new file therefore changes the Migration, and Flux waits for it.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [migration.yaml]
configurations: [name-reference.yaml]
configMapGenerator:
  - name: shop-sql
    options:
      annotations:
        # Without this, Flux turns $$ into $ and replaces ${name}, also within strings.
        kustomize.toolkit.fluxcd.io/substitute: disabled
    files:
      - 001_orders.sql
