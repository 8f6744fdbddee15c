apiVersion: apps/v1
kind: Deployment
metadata:
  name: matriarch-web
spec:
  replicas: 1
  selector: {}
  template:
    spec:
      serviceAccountName: matriarch-web
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 35
      containers:
        - name: web
          image: localhost/matriarch/operator
          imagePullPolicy: IfNotPresent
          command: [python, -m, matriarch.web]
          env:
            - name: MATRIARCH_WEB_NAME
              value: matriarch-web
          ports:
            - name: https
              containerPort: 8443
          # A restart does not help a process that is short of CPU: allow ten minutes to start and three without a response.
          startupProbe:
            httpGet:
              path: /healthz
              port: https
              scheme: HTTPS
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 300
          livenessProbe:
            httpGet:
              path: /healthz
              port: https
              scheme: HTTPS
            periodSeconds: 20
            timeoutSeconds: 15
            failureThreshold: 9
          readinessProbe:
            httpGet:
              path: /healthz
              port: https
              scheme: HTTPS
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests:
              cpu: 10m
              memory: 64Mi
            limits:
              memory: 192Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
