# Every night, replace the database of the cluster `staging` with a scrubbed copy of `orders`.
# Set your registry in `image`, and write the scrub script for your tables.
apiVersion: v1
kind: ConfigMap
metadata:
  name: staging-scrub
  annotations:
    kustomize.toolkit.fluxcd.io/substitute: disabled
data:
  scrub.sql: |
    UPDATE customers SET email = 'user' || id || '@example.com', name = 'User ' || id;
    DELETE FROM sessions;
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: staging-refresh
spec:
  schedule: "0 4 * * *"
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 1
      activeDeadlineSeconds: 14400
      template:
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: copy
              image: registry.example.com/matriarch/cli:0.8.0
              # Without --yes, the Job fails instead of replacing data that is not an earlier copy.
              args:
                - copy
                - --to=postgresql://app@staging-rw/app?sslmode=verify-full&sslrootcert=/etc/refresh/staging-ca.crt
                - --scrub=/etc/refresh/scrub.sql
              env: # Passwords stay out of the arguments, which a node's process list shows.
                - name: SOURCE_URL
                  valueFrom: {secretKeyRef: {name: orders-app, key: uri}}
                - name: DATABASE_URL
                  value: $(SOURCE_URL)?sslmode=verify-full&sslrootcert=/etc/refresh/source-ca.crt
                - name: PGPASSWORD
                  valueFrom: {secretKeyRef: {name: staging-app, key: password}}
              resources:
                requests: {cpu: 100m, memory: 256Mi}
                limits: {memory: 1Gi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: settings, mountPath: /etc/refresh, readOnly: true}
                - {name: scratch, mountPath: /tmp}
          volumes:
            - name: scratch # holds an encrypted dump of the source
              emptyDir: {}
            - name: settings
              projected:
                sources:
                  - configMap: {name: staging-scrub}
                  - secret: {name: orders-app, items: [{key: ca.crt, path: source-ca.crt}]}
                  - secret: {name: staging-app, items: [{key: ca.crt, path: staging-ca.crt}]}
