# Keeps the index `projects` in step with CodePal's table Project in the cluster `orders`. See docs/advanced/search.md.
#   kubectl create secret generic search-login --from-literal=username=sync --from-literal=password=PASSWORD
#   kubectl create secret generic search-ca --from-file=ca.crt
apiVersion: matriarch.dev/v1alpha1
kind: SearchIndex
metadata:
  name: projects
spec:
  cluster: orders
  table: Project
  columns: [name, description, ownerId, visibility, updatedAt]
  # CodePal's row-security component puts policies on this table. Searches must filter by ownerId and visibility themselves.
  bypassRowSecurity: true
  target:
    url: https://opensearch.search.svc:9200
    index: projects
    credentials:
      secretName: search-login
    ca:
      secretName: search-ca
    mappings:
      properties:
        name: {type: text}
        description: {type: text, analyzer: english}
        ownerId: {type: keyword}
        visibility: {type: keyword}
        updatedAt: {type: date}
    settings:
      number_of_shards: 1
  maxRetainedWal: 1Gi
