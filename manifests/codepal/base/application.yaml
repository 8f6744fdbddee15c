# The Prisma application of ../app. It sets no `replicas`, so an apply does not start it during a release or a restore.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: codepal-web
  labels: {app: codepal} # Migrations and Restores select the Deployment by this label.
spec:
  selector:
    matchLabels: {app: codepal}
  template:
    metadata:
      labels: {app: codepal}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: web
          image: codepal # see kustomization.yaml
          ports:
            - {name: http, containerPort: 3000}
          # /health queries the database. As a readiness or liveness probe, it would take every Pod down in a failover.
          startupProbe:
            httpGet: {path: /health, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 600
          resources:
            requests: {cpu: 10m, memory: 192Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
---
apiVersion: v1
kind: Service
metadata:
  name: codepal-web
spec:
  selector: {app: codepal}
  ports:
    - {name: http, port: 80, targetPort: http}
