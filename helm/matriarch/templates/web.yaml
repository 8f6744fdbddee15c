{{- if (.Values.web).enabled }}
{{- if not (or .Values.rbac.create .Values.web.tls.secretName) }}
{{- fail "web.enabled needs a certificate: set rbac.create=true so that the REST API can store its own, provide one in web.tls.secretName, or set web.enabled=false" }}
{{- end }}
{{- $name := include "matriarch.web" . }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "matriarch.webLabels" . | nindent 4 }}
spec:
  replicas: {{ .Values.web.replicas }}
  selector:
    matchLabels:
      {{- include "matriarch.webSelector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "matriarch.webSelector" . | nindent 8 }}
        app.kubernetes.io/component: web
        app.kubernetes.io/part-of: matriarch
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      enableServiceLinks: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        {{- if .Values.web.tls.secretName }}
        fsGroup: 999
        {{- end }}
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 35
      containers:
        - name: web
          image: {{ include "matriarch.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [python, -m, matriarch.web]
          env:
            - name: MATRIARCH_WEB_NAME
              value: {{ $name }}
            {{- if .Values.web.tls.secretName }}
            - name: MATRIARCH_WEB_TLS
              value: /etc/matriarch/web
            {{- end }}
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
            {{- toYaml .Values.web.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
          {{- if .Values.web.tls.secretName }}
          volumeMounts:
            - name: tls
              mountPath: /etc/matriarch/web
              readOnly: true
          {{- end }}
      {{- with .Values.web.tls.secretName }}
      volumes:
        - name: tls
          secret:
            secretName: {{ . }}
            defaultMode: 288
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "matriarch.webLabels" . | nindent 4 }}
spec:
  selector:
    {{- include "matriarch.webSelector" . | nindent 4 }}
  ports:
    - name: https
      port: 443
      targetPort: https
---
# The REST API makes every Kubernetes call with the caller's token, so this account has no permissions on Matriarch's
# resources.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "matriarch.webLabels" . | nindent 4 }}
{{- end }}
