{{- $name := include "ringfort.name" . }}
{{- $sets := include "ringfort.sets" . | fromJson }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels: {{- include "ringfort.labels" (list . "node") | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must find each other to become ready.
  publishNotReadyAddresses: true
  selector: {{- include "ringfort.selector" (list . "node") | nindent 4 }}
  ports:
    - {name: client, port: 7000}
    - {name: peer, port: 7100}
    - {name: proxy, port: 7200}
    - {name: metrics, port: 7300}
    - {name: sentinel, port: 26379}
    {{- if .Values.tls.secretName }}
    - {name: tls-client, port: 7400}
    - {name: tls-proxy, port: 7500}
    - {name: tls-sentinel, port: 26380}
    {{- end }}
---
# One budget for all zones: any two nodes may hold the majority of a partition.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-nodes
  labels: {{- include "ringfort.labels" (list . "node") | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "ringfort.selector" (list . "node") | nindent 6 }}
{{- range $set, $nodes := $sets }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $set }}
  labels: {{- include "ringfort.labels" (list $ "node") | nindent 4 }}
spec:
  replicas: {{ int $nodes.count }}
  serviceName: {{ $name }}-nodes
  # After all pods were down, none becomes ready until a majority runs.
  podManagementPolicy: Parallel
  updateStrategy:
    # A rolling update would stop a node while another is down, whatever the disruption budget says.
    type: OnDelete
  persistentVolumeClaimRetentionPolicy:
    # Delete would also apply to `kubectl scale` and `--no-hooks`, where nothing has emptied the nodes.
    whenScaled: Retain
    whenDeleted: Retain
  selector:
    matchLabels:
      {{- include "ringfort.selector" (list $ "node") | nindent 6 }}
      ringfort/set: {{ quote $set }}
  template:
    metadata:
      labels:
        {{- include "ringfort.labels" (list $ "node") | nindent 8 }}
        ringfort/set: {{ quote $set }}
      annotations: {{ include "ringfort.annotations" $.Values.nodes.annotations }}
    spec:
      {{- include "ringfort.pod" (list $ $name) | nindent 6 }}
      {{- $machines := deepCopy $.Values.nodes.nodeSelector }}
      {{- with $nodes.zone }}
      {{- $_ := set $machines $.Values.nodes.zoneLabel . }}
      {{- end }}
      nodeSelector: {{ toJson $machines }}
      tolerations: {{ toJson $.Values.nodes.tolerations }}
      {{- $peers := dict "matchLabels" (include "ringfort.selector" (list $ "node") | fromYaml) }}
      {{- $apart := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $peers }}
      affinity:
        podAntiAffinity:
          {{- if $.Values.nodes.separateMachines }}
          requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $apart }}]
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ toJson $apart }}}]
          {{- end }}
      containers:
        - name: node
          {{- include "ringfort.container" $ | nindent 10 }}
            - {name: data, mountPath: /var/lib/ringfort}
          args:
            - node
            - --config=/etc/ringfort/cluster.toml
            - --id=$(POD_NAME)
            - --data-dir=/var/lib/ringfort
            - --workers={{ int $.Values.nodes.workers }}
            - --log-format={{ $.Values.logFormat }}
            - --log-level={{ $.Values.logLevel }}
          ports:
            - {name: client, containerPort: 7000}
            - {name: metrics, containerPort: 7300}
          # A rolling update and the disruption budget wait until the restarted node has caught up.
          readinessProbe:
            httpGet: {path: /health/settled, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
          # This probe passes while the node loads its data or lacks a majority.
          livenessProbe:
            httpGet: {path: /health/live, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 6
          resources: {{ toJson $.Values.nodes.resources }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.nodes.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote $.Values.nodes.storage.size }}}
{{- end }}
