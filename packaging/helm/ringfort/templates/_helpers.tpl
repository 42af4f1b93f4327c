{{/* The name of the cluster, and the prefix of every object. Node ids contain it, so it must never be cut or changed. */}}
{{- define "ringfort.name" -}}
{{ .Release.Name }}
{{- end }}

{{- define "ringfort.secret" -}}
{{ .Values.existingSecret | default (include "ringfort.name" .) }}
{{- end }}

{{/* Takes the root and a component. */}}
{{- define "ringfort.selector" -}}
app.kubernetes.io/name: ringfort
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "ringfort.labels" -}}
{{ include "ringfort.selector" . }}
app.kubernetes.io/managed-by: {{ (first .).Release.Service }}
{{- end }}

{{/* Takes a pod's annotations. Without this one, the cluster autoscaler removes no machine on which a pod has an emptyDir. */}}
{{- define "ringfort.annotations" -}}
{{ mergeOverwrite (dict "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes" "temporary") (. | default dict) | toJson }}
{{- end }}

{{/* The StatefulSets as JSON: for each name, its zone and its number of nodes. */}}
{{- define "ringfort.sets" -}}
{{- $name := include "ringfort.name" . }}
{{- $sets := dict }}
{{- range $zone, $count := .Values.nodes.zones }}
{{- $_ := set $sets (printf "%s-%s" $name (regexReplaceAll "[^a-z0-9]" (lower $zone) "-")) (dict "zone" $zone "count" $count) }}
{{- else }}
{{- $_ := set $sets $name (dict "zone" "" "count" .Values.nodes.count) }}
{{- end }}
{{- $total := 0 }}
{{- range $set, $nodes := $sets }}
{{- $total = add $total $nodes.count }}
{{- if gt (len $set) 52 }}
{{- fail (printf "%s is too long for a StatefulSet: choose a shorter name for the release" $set) }}
{{- end }}
{{- end }}
{{- if lt (int $total) (int .Values.cluster.replicas) }}
{{- fail (printf "cluster.replicas is %d, but there are only %d nodes" (int .Values.cluster.replicas) (int $total)) }}
{{- end }}
{{- toJson $sets }}
{{- end }}

{{/* The config file of all processes. */}}
{{- define "ringfort.config" -}}
{{- $any := .Values.ipv6 | default false | ternary "[::]" "0.0.0.0" }}
{{- $name := include "ringfort.name" . -}}
[cluster]
name = {{ quote $name }}
peer_secret_file = "/run/ringfort/peer-secret"
password_file = "/run/ringfort/password"
{{- /* An upgrade keeps these lines and adds none: a node of the release before may restart, and has other defaults. */}}
{{- $kept := (lookup "v1" "ConfigMap" .Release.Namespace $name).data | default dict }}
{{- $section := get $kept "cluster.toml" | splitList "\n\n" | first }}
{{- range $key := list "partitions" "leaders" "implied_tags" }}
{{- if not (hasKey $.Values.cluster $key) }}
{{- with regexFind (printf "(?m)^%s = .*" $key) $section }}
{{ . }}
{{- end }}
{{- end }}
{{- end }}
{{- range $key, $value := .Values.cluster }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- with .Values.settings }}

[settings]
{{- /* Helm reads numbers as floats, and would print a million as 1e+06 without toJson. A null removes a setting. */}}
{{- range $key, $value := . }}
{{- if not (kindIs "invalid" $value) }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}
{{- if .Values.tls.secretName }}

[tls]
cert_file = "/run/ringfort-tls/tls.crt"
key_file = "/run/ringfort-tls/tls.key"
{{- end }}

[proxy]
listen = "{{ $any }}:6379"
metrics = "{{ $any }}:7380"
{{- /* YAML reads an unquoted `no` as false, and --set as text. After --reuse-values the key may be missing. */}}
{{- $cluster := dig "cluster" true .Values.proxies | toString }}
{{- if has $cluster (list "false" "no") }}
cluster = "no"
{{- else if not (has $cluster (list "true" "yes")) }}
{{- fail (printf "proxies.cluster is %s, but must be true or false" $cluster) }}
{{- end }}
{{- if .Values.tls.secretName }}
tls_listen = "{{ $any }}:6380"
{{- end }}
{{- range $set, $nodes := include "ringfort.sets" . | fromJson }}
{{- range $ordinal := until (int $nodes.count) }}
{{- $host := printf "%s-%d.%s-nodes.%s.svc.%s" $set $ordinal $name $.Release.Namespace $.Values.clusterDomain }}

[[node]]
id = "{{ $set }}-{{ $ordinal }}"
zone = {{ quote $nodes.zone }}
bind = "{{ trimAll "[]" $any }}"
client = "{{ $host }}:7000"
peer = "{{ $host }}:7100"
proxy = "{{ $host }}:7200"
metrics = "{{ $host }}:7300"
sentinel = "{{ $host }}:26379"
{{- if $.Values.tls.secretName }}
tls_client = "{{ $host }}:7400"
tls_proxy = "{{ $host }}:7500"
tls_sentinel = "{{ $host }}:26380"
{{- end }}
{{- end }}
{{- end }}
{{ end }}

{{/* What all pods have in common. Takes the root and the name of the ConfigMap. It ends inside the list of volumes. */}}
{{- define "ringfort.pod" -}}
{{- $root := first . -}}
automountServiceAccountToken: false
# Otherwise a Service named "ringfort" would set variables such as RINGFORT_PORT.
enableServiceLinks: false
{{- with $root.Values.image.pullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
volumes:
  - name: temporary
    {{- $root.Values.temporaryVolume | default (dict "emptyDir" dict) | toYaml | nindent 4 }}
  - name: config
    configMap: {name: {{ last . | quote }}}
  - name: secret
    secret: {secretName: {{ include "ringfort.secret" $root | quote }}, defaultMode: 288} # 0440
  {{- with $root.Values.tls.secretName }}
  - name: tls
    secret: {secretName: {{ quote . }}, defaultMode: 288}
  {{- end }}
{{- end }}

{{/* What all containers have in common. It ends inside the list of mounts. */}}
{{- define "ringfort.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
env:
  - name: POD_NAME
    valueFrom: {fieldRef: {fieldPath: metadata.name}}
  # For the tools, also those that `kubectl exec` starts.
  - name: RINGFORT_PASSWORD
    valueFrom: {secretKeyRef: {name: {{ include "ringfort.secret" . | quote }}, key: password}}
volumeMounts:
  - {name: temporary, mountPath: /var/tmp}
  - {name: config, mountPath: /etc/ringfort, readOnly: true}
  - {name: secret, mountPath: /run/ringfort, readOnly: true}
  {{- if .Values.tls.secretName }}
  - {name: tls, mountPath: /run/ringfort-tls, readOnly: true}
  {{- end }}
{{- end }}
