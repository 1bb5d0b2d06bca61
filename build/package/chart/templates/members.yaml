{{- /* The pods have the same flags at every start and in every revision. --auto-join decides whether one founds or joins. */ -}}
{{- if not .Values.restore.url }}
{{- $name := include "engram.name" . }}
{{- $domain := include "engram.domain" . }}
{{- $members := list }}
{{- range until (int .Values.members) }}
{{- $members = append $members (printf "%s-%d=https://%s-%d.%s:2380" $name . $name . $domain) }}
{{- end }}
{{- /* The list is not in the pod template, so that a resize restarts no member. */}}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "engram.metadata" (list . (print $name "-members")) | nindent 2 }}
data:
  ETCD_INITIAL_CLUSTER: {{ join "," $members | quote }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "engram.metadata" (list . $name) | nindent 2 }}
spec:
  replicas: {{ .Values.members }}
  serviceName: {{ $name }}-members
  {{- /* No member is ready without a majority, so none may wait for another. */}}
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels: {{- include "engram.memberLabels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "engram.memberLabels" . | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "engram.pod" . | nindent 6 }}
      {{- $peers := dict "matchLabels" (include "engram.memberLabels" . | fromYaml) }}
      {{- $node := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $peers }}
      {{- $zone := dict "topologyKey" "topology.kubernetes.io/zone" "labelSelector" $peers }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $node }}]
          {{- end }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - {weight: 100, podAffinityTerm: {{ toJson $node }}}
            - {weight: 100, podAffinityTerm: {{ toJson $zone }}}
      containers:
        - name: member
          {{- include "engram.container" . | nindent 10 }}
          command: [engram, server]
          args:
            - --auto-join
            - --initial-cluster-state=existing
            - --name=$(POD_NAME)
            - --data-dir=/var/lib/engram/data
            - --initial-advertise-peer-urls=https://$(POD_NAME).{{ $domain }}:2380
            - --advertise-client-urls=https://$(POD_NAME).{{ $domain }}:2379
            - --listen-client-urls=https://0.0.0.0:2379
            - --listen-peer-urls=https://0.0.0.0:2380
            - --listen-metrics-urls=http://0.0.0.0:2381
            - --client-cert-auth
            - --cert-file=/etc/engram/server/tls.crt
            - --key-file=/etc/engram/server/tls.key
            - --trusted-ca-file=/etc/engram/server/ca.crt
            - --peer-client-cert-auth
            - --peer-cert-file=/etc/engram/peer/tls.crt
            - --peer-key-file=/etc/engram/peer/tls.key
            - --peer-trusted-ca-file=/etc/engram/peer/ca.crt
            {{- /* DNS lags behind a pod's new address, so a peer is recognised by the name in the certificate that all members share. */}}
            - --peer-skip-client-san-verification
            - --peer-cert-allowed-hostname={{ $name }}-0.{{ $domain }}
            {{- with .Values.backup }}
            {{- if .url }}
            - {{ print "--backup-url=" .url | quote }}
            - --backup-public-key={{ required "backup.url needs backup.publicKey, from `engram backup keygen`" .publicKey }}
            - --backup-retention={{ .retention }}
            {{- end }}
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- include "engram.rootVariables" (printf "https://$(POD_NAME).%s:2379" $domain) | nindent 12 }}
          envFrom:
            - configMapRef: {name: {{ $name }}-members}
            {{- with .Values.backup.credentialsSecret }}
            - secretRef: {name: {{ quote . }}}
            {{- end }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          {{- /* A member that waits to join has no metrics port yet, and a restart would not help it. */}}
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 43200
          {{- /* /livez needs no quorum, so an outage of other members restarts nothing. */}}
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 12
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 3
            timeoutSeconds: 5
          resources: {{ .Values.resources | default dict | toJson }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/engram}
            - {name: server, mountPath: /etc/engram/server, readOnly: true}
            - {name: peer, mountPath: /etc/engram/peer, readOnly: true}
            - {name: root, mountPath: /etc/engram/root-user, readOnly: true}
      volumes:
        {{- range list "server" "peer" "root" }}
        - name: {{ . }}
          secret: {secretName: {{ include "engram.secretName" (list $ .) }}, defaultMode: 288}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec: {{- include "engram.claim" . | nindent 8 }}
{{- end }}
