{{/* The name of the objects. Pod names, Job names and their labels add suffixes to it. */}}
{{- define "engram.name" -}}
{{- $name := .Values.fullnameOverride | default (contains "engram" .Release.Name | ternary .Release.Name (print .Release.Name "-engram")) -}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$" $name) -}}
{{- fail (printf "the name %q must be a DNS label of at most 40 characters that starts with a letter: set fullnameOverride" $name) -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{/* The domain below which each member has a host name. */}}
{{- define "engram.domain" -}}
{{ include "engram.name" . }}-members.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "engram.labels" -}}
app.kubernetes.io/name: engram
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "engram.memberLabels" -}}
{{ include "engram.labels" . }}
app.kubernetes.io/component: member
{{- end }}

{{/* Takes (list $ NAME). */}}
{{- define "engram.metadata" -}}
name: {{ index . 1 }}
namespace: {{ (first .).Release.Namespace | quote }}
labels: {{- include "engram.labels" (first .) | nindent 2 }}
{{- end }}

{{/* Takes (list $ KIND), where KIND is server, peer or root. */}}
{{- define "engram.secretName" -}}
{{ get (first .).Values.tls (print (last .) "Secret") | default (print (include "engram.name" (first .)) "-" (last .)) | quote }}
{{- end }}

{{/* The settings of all pods. They meet the Pod Security level `restricted`. */}}
{{- define "engram.pod" -}}
automountServiceAccountToken: false
{{- /* A Service named etcd would set variables that a member reads as flags. */}}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  seccompProfile: {type: RuntimeDefault}
  fsGroupChangePolicy: OnRootMismatch
  {{- range $key, $id := .Values.podSecurityContext }}
  {{ $key }}: {{ int64 $id }}
  {{- end }}
{{- range $key := list "serviceAccountName" "priorityClassName" "nodeSelector" "tolerations" }}
{{- with get $.Values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "engram.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The variables with which `engram ctl` acts as root. Takes the endpoints. */}}
{{- define "engram.rootVariables" -}}
- {name: ETCDCTL_ENDPOINTS, value: {{ quote . }}}
- {name: ETCDCTL_CACERT, value: /etc/engram/root-user/ca.crt}
- {name: ETCDCTL_CERT, value: /etc/engram/root-user/tls.crt}
- {name: ETCDCTL_KEY, value: /etc/engram/root-user/tls.key}
{{- end }}

{{- define "engram.claim" -}}
accessModes: [ReadWriteOnce]
resources: {requests: {storage: {{ .Values.storage.size }}}}
{{- with .Values.storage.className }}
storageClassName: {{ quote . }}
{{- end }}
{{- end }}

{{/* The spec of a Job that runs `engram ctl apply`. Takes (list $ FIELDS), with the file's fields other than `members`. */}}
{{- define "engram.applyJob" -}}
{{- $root := first . -}}
{{- $peers := list -}}
{{- $endpoints := list -}}
{{- range until (int $root.Values.members) -}}
{{- $host := printf "%s-%d.%s" (include "engram.name" $root) . (include "engram.domain" $root) -}}
{{- $peers = append $peers (printf "https://%s:2380" $host) -}}
{{- $endpoints = append $endpoints (printf "https://%s:2379" $host) -}}
{{- end -}}
template:
  metadata:
    labels:
      {{- include "engram.labels" $root | nindent 6 }}
      app.kubernetes.io/component: apply
    annotations:
      engram.dev/cluster: {{ set (last .) "members" $peers | toJson | quote }}
  spec:
    {{- include "engram.pod" $root | nindent 4 }}
    restartPolicy: Never
    {{- /* The command can be stopped at any point, and as the first process it would ignore SIGTERM. */}}
    terminationGracePeriodSeconds: 1
    containers:
      - name: apply
        {{- include "engram.container" $root | nindent 8 }}
        command: [engram, ctl, apply, /etc/engram/apply/cluster.yaml]
        env: {{- include "engram.rootVariables" (join "," $endpoints) | nindent 10 }}
        resources: {requests: {cpu: 10m, memory: 32Mi}}
        volumeMounts:
          - {name: root, mountPath: /etc/engram/root-user, readOnly: true}
          - {name: file, mountPath: /etc/engram/apply, readOnly: true}
    volumes:
      - name: root
        secret: {secretName: {{ include "engram.secretName" (list $root "root") }}, defaultMode: 288}
      - name: file
        downwardAPI:
          items:
            - path: cluster.yaml
              fieldRef: {fieldPath: "metadata.annotations['engram.dev/cluster']"}
{{- end }}
