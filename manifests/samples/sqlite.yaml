# A SQLite database with nightly and continuous backups, and an application that shares its volume. See docs/local/sqlite.md.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: notes
spec:
  engine: sqlite
  storage:
    size: 1Gi
  # With SELinux, the Jobs and the application need one level to share the volume. On OpenShift, remove it from both.
  seLinuxOptions:
    level: s0:c123,c456,c789
  backup:
    stores:
      - name: volume
        local:
          size: 5Gi
    shipping:
      method: pages # encrypted, every 30 seconds, for point-in-time recovery
---
apiVersion: matriarch.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: notes-nightly
spec:
  cluster: notes
  cron: 0 2 * * *
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: notes-web
  labels:
    app: notes # for a Restore's inPlace.applicationSelector
spec:
  selector:
    matchLabels:
      app: notes
  template:
    metadata:
      labels:
        app: notes
        matriarch.dev/sqlite: notes # with the affinity below, this keeps all Pods that open the file on one node
    spec:
      affinity:
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  matriarch.dev/sqlite: notes
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000 # any user can write the file
        # Some volumes get their group from the first Pod that mounts them. On OpenShift, remove this.
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        seLinuxOptions:
          level: s0:c123,c456,c789 # the same as the DatabaseCluster's
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: web
          image: registry.example/notes:1.0
          env:
            - name: DATABASE_URL # file:/var/lib/matriarch/sqlite/app.db
              valueFrom:
                secretKeyRef:
                  name: notes-app
                  key: DATABASE_URL
          volumeMounts:
            - name: database
              mountPath: /var/lib/matriarch
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
      volumes:
        - name: database
          persistentVolumeClaim:
            claimName: notes-1
