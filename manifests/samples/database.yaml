# A second database in the cluster `orders`, with a schema, extensions and SQL that runs once. It belongs to the
# application's role unless you set `owner`.
#   kubectl wait --for=condition=Ready mdb/catalog
apiVersion: matriarch.dev/v1alpha1
kind: Database
metadata:
  name: catalog
spec:
  cluster: orders
  locale: de-DE
  localeProvider: icu
  schemas: [{name: search}]
  extensions: [{name: vector}, {name: pg_trgm}]
  # Runs as the owner, in one transaction, for at most 20 seconds. Later edits have no effect.
  initSql: |
    CREATE TABLE search.products (id bigint PRIMARY KEY, title text NOT NULL, embedding vector(384));
    CREATE INDEX ON search.products USING gin (title gin_trgm_ops);
