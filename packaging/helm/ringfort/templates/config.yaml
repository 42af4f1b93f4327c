# No pod has a checksum of this file: a changed list of nodes must not restart the others.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "ringfort.name" . }}
  labels: {{- include "ringfort.labels" (list . "config") | nindent 4 }}
data:
  cluster.toml: |
    {{- include "ringfort.config" . | nindent 4 }}
{{- if not .Values.existingSecret }}
{{- $kept := (lookup "v1" "Secret" .Release.Namespace (include "ringfort.name" .)).data | default dict }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "ringfort.name" . }}
  labels: {{- include "ringfort.labels" (list . "config") | nindent 4 }}
  annotations:
    # The volumes outlive the release, and their data has this password.
    helm.sh/resource-policy: keep
data:
  {{- range $key := list "password" "peer-secret" }}
  {{ $key }}: {{ get $kept $key | default (randAlphaNum 40 | b64enc) }}
  {{- end }}
{{- end }}
