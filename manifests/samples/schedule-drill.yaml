# The production sample's schedule, with queries for your tables. The drill restores the newest backup into a temporary
# server, replays all WAL, and runs pg_amcheck and the queries below. `kubectl get bks -o wide` shows the result as
# Restorable. `matriarch drill orders-nightly` starts a drill immediately.
apiVersion: matriarch.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: orders-nightly
spec:
  cluster: orders
  method: physical
  cron: 0 1 * * *
  retention: {days: 14}
  drill:
    cron: 0 6 * * 0
    timeoutSeconds: 7200
    queries:
      # A query that returns one boolean column passes if it has at least one row and every row is true.
      - name: orders-of-this-week
        sql: SELECT max(created_at) > now() - interval '7 days' FROM shop.orders
      # With `expect`, the query must return one value, which is compared as text.
      - name: currencies
        sql: SELECT count(*) FROM shop.currency
        expect: "3"
