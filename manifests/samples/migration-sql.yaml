# Numbered SQL files from a ConfigMap. Adding a key deploys it. To build the ConfigMap from a folder:
#   kubectl create configmap reports-schema --from-file=migrations/
apiVersion: v1
kind: ConfigMap
metadata:
  name: reports-schema
  annotations:
    # Flux's variable substitution would change the SQL, such as dollar-quoted function bodies.
    kustomize.toolkit.fluxcd.io/substitute: disabled
data:
  001_reports.sql: |
    CREATE TABLE report (id integer PRIMARY KEY, title text NOT NULL);
  002_report_author.sql: |
    ALTER TABLE report ADD COLUMN author text;
---
apiVersion: matriarch.dev/v1alpha1
kind: Migration
metadata:
  name: reports
spec:
  cluster: orders
  tool: sql  # also for the files of Drizzle, goose, Flyway and others; see docs/schema/tools.md
  source:
    configMap:
      name: reports-schema
