apiVersion: apps/v1
kind: Deployment
metadata:
  name: matriarch
spec:
  # One replica is active. The other is a warm standby that takes over through leader election.
  replicas: 2
  selector: {}
  template:
    spec:
      serviceAccountName: matriarch
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 30
      containers:
        - name: operator
          image: localhost/matriarch/operator
          imagePullPolicy: IfNotPresent
          env:
            # The image for each PostgreSQL major version.
            - name: MATRIARCH_POSTGRES_IMAGES
              value: '{"17":"localhost/matriarch/postgres:0.8.0","18":"localhost/matriarch/postgres-18:0.8.0"}'
            # An empty value watches all namespaces.
            - name: MATRIARCH_WATCH_NAMESPACE
              value: ""
            - name: MATRIARCH_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: MATRIARCH_POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # The image of PostgreSQL 17 for sharded clusters with `engine: citus`.
            - name: MATRIARCH_CITUS_IMAGE
              value: ""
            # The image from which SQLite clusters copy Litestream.
            - name: MATRIARCH_LITESTREAM_IMAGE
              value: docker.io/litestream/litestream:0.5.18
            # How many clusters have their Pods replaced at the same time after an operator upgrade.
            - name: MATRIARCH_UPDATES_AT_ONCE
              value: "5"
          ports:
            - name: probes
              containerPort: 8080
          # A restart does not help a process that is short of CPU: allow ten minutes to start and three without a response.
          startupProbe:
            httpGet:
              path: /healthz
              port: probes
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 300
          livenessProbe:
            httpGet:
              path: /healthz
              port: probes
            periodSeconds: 20
            timeoutSeconds: 15
            failureThreshold: 9
          readinessProbe:
            httpGet:
              path: /readyz
              port: probes
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests:
              cpu: 50m
              memory: 160Mi
            limits:
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
      # Spread the replicas over nodes, so that the standby survives the loss of the active replica's node.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: matriarch
              app.kubernetes.io/instance: matriarch
