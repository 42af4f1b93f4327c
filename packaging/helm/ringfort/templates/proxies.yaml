{{- $name := include "ringfort.name" . }}
{{- if gt (int .Values.proxies.count) 0 }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "ringfort.labels" (list . "proxy") | nindent 4 }}
spec:
  selector: {{- include "ringfort.selector" (list . "proxy") | nindent 4 }}
  ports:
    - {name: redis, port: 6379}
    {{- if .Values.tls.secretName }}
    - {name: tls-redis, port: 6380}
    {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-proxy
  labels: {{- include "ringfort.labels" (list . "proxy") | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "ringfort.selector" (list . "proxy") | nindent 6 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-proxy
  labels: {{- include "ringfort.labels" (list . "proxy") | nindent 4 }}
spec:
  replicas: {{ int .Values.proxies.count }}
  strategy:
    rollingUpdate: {maxUnavailable: 0}
  selector:
    matchLabels: {{- include "ringfort.selector" (list . "proxy") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "ringfort.labels" (list . "proxy") | nindent 8 }}
      annotations: {{ include "ringfort.annotations" .Values.proxies.annotations }}
    spec:
      {{- include "ringfort.pod" (list . $name) | nindent 6 }}
      nodeSelector: {{ toJson .Values.proxies.nodeSelector }}
      tolerations: {{ toJson .Values.proxies.tolerations }}
      topologySpreadConstraints:
        {{- range $key := list "kubernetes.io/hostname" .Values.nodes.zoneLabel | uniq }}
        - topologyKey: {{ $key }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "ringfort.selector" (list $ "proxy") | nindent 14 }}
        {{- end }}
      containers:
        - name: proxy
          {{- include "ringfort.container" . | nindent 10 }}
          args:
            - proxy
            - --config=/etc/ringfort/cluster.toml
            - --workers={{ int .Values.proxies.workers }}
            - --log-format={{ .Values.logFormat }}
            - --log-level={{ .Values.logLevel }}
          ports:
            - {name: redis, containerPort: 6379}
            - {name: metrics, containerPort: 7380}
          # The Service keeps sending new connections for a moment after the pod has begun to end.
          lifecycle:
            preStop:
              exec: {command: [sleep, "5"]}
          readinessProbe:
            httpGet: {path: /health, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            httpGet: {path: /health/live, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 6
          resources: {{ toJson .Values.proxies.resources }}
{{- end }}
