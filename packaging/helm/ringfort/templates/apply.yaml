{{- if .Values.applyHook }}
{{- $name := printf "%s-apply" (include "ringfort.name" .) }}
# The release's own ConfigMap still has the old nodes while the hook runs.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "ringfort.labels" (list . "apply") | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-weight: "0"
    helm.sh/hook-delete-policy: before-hook-creation
data:
  cluster.toml: |
    {{- include "ringfort.config" . | nindent 4 }}
---
# Changes the members before any pod changes. If the cluster refuses, the upgrade fails and every pod stays.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels: {{- include "ringfort.labels" (list . "apply") | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  # A retry could still run after Helm has given up, and undo a later upgrade.
  backoffLimit: 0
  template:
    metadata:
      labels: {{- include "ringfort.labels" (list . "apply") | nindent 8 }}
    spec:
      {{- include "ringfort.pod" (list . $name) | nindent 6 }}
      restartPolicy: Never
      nodeSelector: {{ toJson .Values.proxies.nodeSelector }}
      tolerations: {{ toJson .Values.proxies.tolerations }}
      initContainers:
        # Waits until the nodes that leave are empty.
        - name: remove
          {{- include "ringfort.container" . | nindent 10 }}
          args: [apply, /etc/ringfort/cluster.toml, --yes, --without-new-nodes]
      containers:
        # Does not wait: the pods of new nodes start only after the hook. A StatefulSet reuses their names.
        - name: add
          {{- include "ringfort.container" . | nindent 10 }}
          args: [apply, /etc/ringfort/cluster.toml, --reuse-ids, --no-wait]
{{- end }}
