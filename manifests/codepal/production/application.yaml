# The application connects through the pooler, and verifies its certificate. docs/cluster/prisma.md explains the variables.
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
            - {name: NODE_EXTRA_CA_CERTS, value: /etc/database/ca.crt}
            - {name: PGSSLROOTCERT, value: /etc/database/ca.crt} # for libpq and other drivers; Node.js ignores it
            # For `prisma migrate`, which must bypass the pooler. Its engine takes TLS settings only from the URL.
            - name: PRIMARY_URI
              valueFrom:
                secretKeyRef: {name: codepal-app, key: uri}
            - name: DIRECT_URL
              value: $(PRIMARY_URI)?sslmode=require&sslaccept=strict&sslcert=/etc/database/ca.crt
          volumeMounts:
            - {name: ca, mountPath: /etc/database}
      volumes:
        - name: ca
          secret:
            secretName: codepal-app
            items: [{key: ca.crt, path: ca.crt}]
