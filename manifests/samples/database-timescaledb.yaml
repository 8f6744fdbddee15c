# Time series in a TimescaleDB hypertable. The operator preloads the library, which restarts the cluster once.
# The image has the Apache edition: no compression, continuous aggregates, time_bucket_gapfill or retention policies.
apiVersion: matriarch.dev/v1alpha1
kind: Database
metadata:
  name: metrics
spec:
  cluster: orders
  extensions: [{name: timescaledb}]
  initSql: |
    CREATE TABLE readings (time timestamptz NOT NULL, sensor text NOT NULL, value double precision);
    SELECT create_hypertable('readings', by_range('time', INTERVAL '1 day'));
