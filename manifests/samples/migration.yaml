# Deploys the Prisma migrations in an application's image. Whenever the image changes, the operator checks the history,
# takes a backup, and applies the pending migrations. If they may change existing data, it rehearses them on a copy first.
#   kubectl wait --for=condition=Ready migration/shop --timeout=30m
apiVersion: matriarch.dev/v1alpha1
kind: Migration
metadata:
  name: shop
  annotations:
    # Argo CD rolls out a Deployment in a later wave only once this Migration is Ready.
    argocd.argoproj.io/sync-wave: "1"
spec:
  cluster: orders
  source:
    image:
      name: registry.example/shop:1.4
      path: /app/prisma/migrations
  # A migration that deletes data runs only if it is listed here.
  allowDestructive: ["20260301120000_drop_legacy_prices:Product.legacyPrice"]
