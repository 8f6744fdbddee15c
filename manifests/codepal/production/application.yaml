# The application connects through the pool, and verifies its certificate. docs/cluster/connect.md covers other drivers.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: codepal-web
spec:
  template:
    spec:
      containers:
        - name: web
          env:
            - name: DATABASE_URL
              valueFrom:
                secretKeyRef: {name: codepal-app, key: pooler-uri}
            - {name: PGSSLMODE, value: verify-full}
            - {name: PGSSLROOTCERT, value: /etc/database/ca.crt}
          volumeMounts:
            - {name: ca, mountPath: /etc/database}
      volumes:
        - name: ca
          secret:
            secretName: codepal-app
            items: [{key: ca.crt, path: ca.crt}]
