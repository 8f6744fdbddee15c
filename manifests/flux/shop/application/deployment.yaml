# A stand-in for your application: psql places an order every five seconds. Change it in the same commit as the schema.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
spec:
  selector:
    matchLabels: {app: shop}
  template:
    metadata:
      labels: {app: shop}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: shop
          image: ${REGISTRY}/postgres:0.8.0
          command: [sh, -c, 'while true; do psql "$DATABASE_URL" -c "$STATEMENT"; sleep 5; done']
          env:
            - name: DATABASE_URL
              valueFrom:
                secretKeyRef: {name: shop-app, key: uri}
            - name: STATEMENT
              value: INSERT INTO orders (customer) VALUES ('guest')
          securityContext:
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
