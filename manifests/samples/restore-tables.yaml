# Put two tables, as they were at a point in time, beside the live ones. The application keeps running.
# The source is cluster-production.yaml. Without recoveryTarget, any backup works.
apiVersion: matriarch.dev/v1alpha1
kind: Restore
metadata:
  name: invoices-before-the-mistake
spec:
  source:
    schedule:
      name: orders-nightly
  recoveryTarget:
    time: "2026-03-01T14:05:00Z"
  target:
    cluster: orders
  database: app
  tables:
    names: [Invoice, billing.payment]
    intoSchema: restored
