{{- if .Values.applyHook }}
{{- $name := printf "%s-apply" (include "ringfort.name" .) }}
{{- $claimed := list }}
{{- range $set, $nodes := include "ringfort.sets" . | fromJson }}
{{- range $ordinal := until (int $nodes.count) }}
{{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" $set $ordinal) }}
{{- $claimed = append $claimed (printf "%s-%d" $set $ordinal) }}
{{- end }}
{{- end }}
{{- end }}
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
  # Takes the event and flags of `ringfort apply`. Refuses if a node that has left would return with its old volume.
  apply.sh: |
    event=$1 file=/etc/ringfort/cluster.toml claims=
    shift
    # Only the cluster's map knows who has left. If the cluster does not answer, no id is reused.
    left=$(ringfort plan $file 2>&1 | sed -n "s/.*id '\([^']*\)' was that of a node that left.*/\1/p")
    for id in $left; do
      # A rollback does not render the chart again, so this list of the nodes with a claim is outdated there.
      case "$event {{ join " " $claimed }} " in
        rollback* | *" $id "*) claims="$claims data-$id" ;;
      esac
    done
    if [ -n "$claims" ]; then
      echo "These nodes have left the cluster, and can return only with empty volumes:" $left
      case $event in
        # Helm leaves the release pending after a failed rollback hook, and refuses upgrades until a rollback succeeds.
        rollback) echo "A rollback cannot bring them back. First roll back to the revision of the scale-down." ;;
        *) echo "If their pods still exist, first repeat the scale-down." ;;
      esac
      echo "Then run this, and scale up with helm upgrade:"
      echo "kubectl delete pvc --namespace {{ .Release.Namespace }} --ignore-not-found$claims"
      exit 1
    fi
    exec ringfort apply $file ${left:+--reuse-ids} "$@"
{{- range $event := list "upgrade" "rollback" }}
---
# Changes the members and the settings before any pod changes. If the cluster refuses, the {{ $event }} fails and every pod stays.
apiVersion: batch/v1
kind: Job
metadata:
  # One name for both events, so that a new Job replaces one for which Helm has stopped waiting.
  name: {{ $name }}
  labels: {{- include "ringfort.labels" (list $ "apply") | nindent 4 }}
  annotations:
    helm.sh/hook: pre-{{ $event }}
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  # A retry could still run after Helm has given up, and undo a later upgrade.
  backoffLimit: 0
  template:
    metadata:
      labels: {{- include "ringfort.labels" (list $ "apply") | nindent 8 }}
    spec:
      {{- include "ringfort.pod" (list $ $name) | nindent 6 }}
      restartPolicy: Never
      nodeSelector: {{ toJson $.Values.proxies.nodeSelector }}
      tolerations: {{ toJson $.Values.proxies.tolerations }}
      initContainers:
        # Waits until the nodes that leave are empty.
        - name: remove
          {{- include "ringfort.container" $ | nindent 10 }}
          command: [sh, /etc/ringfort/apply.sh, {{ $event }}, --yes, --without-new-nodes]
          resources: {{ $.Values.applyResources | default dict | toJson }}
      containers:
        # Does not wait: the pods of new nodes start only after the hook.
        - name: add
          {{- include "ringfort.container" $ | nindent 10 }}
          command: [sh, /etc/ringfort/apply.sh, {{ $event }}, --no-wait]
          resources: {{ $.Values.applyResources | default dict | toJson }}
{{- end }}
{{- end }}
