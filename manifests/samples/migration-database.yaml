# Migrates the database of a pull request, as that database's owner. It waits for the Database resource that declares pr_7.
apiVersion: matriarch.dev/v1alpha1
kind: Migration
metadata:
  name: shop-pr-7
spec:
  cluster: orders
  database: pr_7
  source:
    image:
      name: registry.example/shop:pr-7
  backup:
    enabled: false
