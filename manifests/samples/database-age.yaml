# A graph with Apache AGE. The operator makes each session of this database load the library.
#   SELECT * FROM cypher('social', $$ CREATE (:Person {name: 'Ada'})-[:FOLLOWS]->(:Person {name: 'Bo'}) $$) AS (v agtype);
# A driver that sends LOAD must name '$libdir/plugins/age'. For drivers and read-only roles, see docs/advanced/search.md.
apiVersion: matriarch.dev/v1alpha1
kind: Database
metadata:
  name: graph
spec:
  cluster: orders
  extensions: [{name: age}]
  initSql: |
    ALTER DATABASE graph SET search_path = "$user", public, ag_catalog;
    SET search_path = public, ag_catalog;
    SELECT create_graph('social');
