# PostgreSQL parameters. Unknown names, values out of range and changes to managed parameters are rejected before
# they reach an instance. A change that needs a restart goes to the replicas first, then to the primary by a switchover.
# Applying this file over an existing cluster removes its other settings. Add `parameters` to your own manifest, or run:
#   kubectl patch dbc orders --type merge -p '{"spec":{"parameters":{"work_mem":"64MB"}}}'
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "17"
  instances: 3
  storage:
    size: 10Gi
  parameters:
    max_connections: 200
    work_mem: 64MB
    statement_timeout: 30s
    jit: off
    random_page_cost: 1.1
    # The image includes auth_delay, auto_explain, passwordcheck, pg_prewarm, pg_qualstats, pg_stat_statements and
    # pgaudit. For another library, set spec.image to one that is built with it, as by PACKAGES=postgresql-17-squeeze.
    shared_preload_libraries: pg_stat_statements, pgaudit
    pgaudit.log: ddl
