# A file that fails in the rehearsal never reaches the database, so a commit that corrects it is the whole repair.
apiVersion: matriarch.dev/v1alpha1
kind: Migration
metadata:
  name: shop
spec:
  cluster: shop
  tool: sql
  source:
    configMap:
      name: shop-sql
  rehearse: true # also the files that only add to the schema, such as a unique index that may fail
