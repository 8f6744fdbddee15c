# The application shares the database's volume. It can run as any user.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: codepal-web
spec:
  template:
    metadata:
      labels:
        matriarch.dev/sqlite: codepal # with the affinity below, this keeps all Pods that open the file on one node
    spec:
      affinity:
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {matriarch.dev/sqlite: codepal}
      securityContext:
        # Some volumes get their group from the first Pod that mounts them. On OpenShift, remove this.
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        seLinuxOptions:
          level: s0:c123,c456,c789 # the same as the DatabaseCluster's
      containers:
        - name: web
          env:
            - name: DATABASE_URL # file:/var/lib/matriarch/sqlite/app.db
              valueFrom:
                secretKeyRef: {name: codepal-app, key: DATABASE_URL}
          volumeMounts:
            - {name: database, mountPath: /var/lib/matriarch}
      volumes:
        - name: database
          persistentVolumeClaim: {claimName: codepal-1}
