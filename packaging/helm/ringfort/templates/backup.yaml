{{- if .Values.backup.claimName }}
{{- $name := include "ringfort.name" . }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  labels: {{- include "ringfort.labels" (list . "backup") | nindent 4 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: {{ .Values.backup.activeDeadlineSeconds | default 21600 | int }}
      template:
        metadata:
          labels: {{- include "ringfort.labels" (list . "backup") | nindent 12 }}
        spec:
          {{- include "ringfort.pod" (list . $name) | nindent 10 }}
            - name: backups
              persistentVolumeClaim: {claimName: {{ quote .Values.backup.claimName }}}
          restartPolicy: Never
          nodeSelector: {{ toJson .Values.proxies.nodeSelector }}
          tolerations: {{ toJson .Values.proxies.tolerations }}
          containers:
            - name: backup
              {{- include "ringfort.container" . | nindent 14 }}
                - {name: backups, mountPath: /backups}
              # One file for each day of the week. A backup replaces last week's only when it is complete.
              command: [sh, -c, 'exec ringfort backup "/backups/$(LC_ALL=C date +%a).rdb" --config /etc/ringfort/cluster.toml']
              resources: {{ toJson .Values.backup.resources }}
{{- end }}
