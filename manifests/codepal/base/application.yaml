# A stand-in for the application. It sets no `replicas`, so an apply does not start it during a release or a restore.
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
          command: [python, codepal.py]
          workingDir: /app
          startupProbe:
            exec:
              command: [test, -e, /tmp/has-written]
            periodSeconds: 2
            failureThreshold: 600
          resources:
            requests: {cpu: 10m, memory: 64Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: program, mountPath: /app}
      volumes:
        - name: program
          configMap: {name: codepal-program}
