{{- $name := include "crdt-replicator.name" . }}
{{- if not (regexMatch "^[a-z][-a-z0-9]*$" $name) }}
{{- fail "Services are named after the release; begin its name with a letter, use no dots, or set fullnameOverride" }}
{{- end }}
{{- $lease := .Values.config.lease.enabled }}
{{- if and $lease .Values.stateClaim }}
{{- fail "stateClaim is for a single agent; leave it out, or set config.lease.enabled to false" }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "crdt-replicator.labels" . | nindent 4 }}
  annotations:
    {{- /* The clean-up of an uninstalled release spares these objects. */}}
    replicator.dev/writes: {{ include "crdt-replicator.writes" . | quote }}
spec:
  replicas: {{ ternary .Values.replicas 1 $lease }}
  strategy:
    type: {{ ternary "RollingUpdate" "Recreate" $lease }}
    {{- if $lease }}
    {{- /* With a strict spread, a new pod may fit only where an old one still runs. */}}
    rollingUpdate: {maxSurge: 1, maxUnavailable: {{ ternary 1 0 (and (eq (toString .Values.spread) "strict") (gt (int .Values.replicas) 1)) }}}  # Explicit, so that a switch to Recreate removes it.
    {{- end }}
  selector:
    matchLabels: {{- include "crdt-replicator.labels" . | nindent 6 }}
  template:
    metadata:
      {{- $defaults := include "crdt-replicator.meshOptOut" . | fromYaml }}
      {{- $labels := set (include "crdt-replicator.labels" . | fromYaml) "replicator.dev/agent" "true" }}
      labels: {{- merge $labels (.Values.podLabels | default dict) $defaults.labels | toYaml | nindent 8 }}
      {{- /* A new checksum restarts the pods. The agents reload `probes` without a restart. */}}
      {{- $checksum := dict "replicator.dev/config" (omit .Values.config "probes" | toYaml | sha256sum) }}
      annotations: {{- merge $checksum (.Values.podAnnotations | default dict) $defaults.annotations | toYaml | nindent 8 }}
    spec:
      serviceAccountName: {{ $name }}
      enableServiceLinks: false
      terminationGracePeriodSeconds: 20
      securityContext:
        runAsNonRoot: true  # The image has a numeric user ID.
        {{- if and .Values.stateClaim (ne (toString .Values.fsGroup) "false") }}
        fsGroup: {{ .Values.fsGroup | default 65532 | int }}
        {{- end }}
        seccompProfile: {type: RuntimeDefault}
        {{- /* Kubernetes rejects network sysctls in a pod on the host's network. */}}
        {{- if and (ne (toString .Values.allowPing) "false") (not (.Values.pod).hostNetwork) }}
        sysctls: [{name: net.ipv4.ping_group_range, value: "0 65535"}]
        {{- end }}
      containers:
        - name: agent
          image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [agent, --config, /etc/replicator/agent.yaml]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_UID
              valueFrom: {fieldRef: {fieldPath: metadata.uid}}
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: REPLICATOR_LEASE_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            {{- if include "crdt-replicator.hasNodeAgents" . }}
            - {name: REPLICATOR_TARGET_NODE_AGENTS, value: {{ $name }}-connections}
            {{- end }}
            - {name: TMPDIR, value: /var/lib/replicator}
          ports:
            - {name: peers, containerPort: 7443}
            - {name: health, containerPort: 7481}
            {{- range $listener, $port := include "crdt-replicator.clientPorts" . | fromYaml }}
            - {name: {{ $listener }}, containerPort: {{ $port }}}
            {{- end }}
          startupProbe:  # Five minutes, for a busy node or a large journal.
            httpGet: {path: /healthz, port: health}
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /healthz, port: health}
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: health}
            periodSeconds: 5
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /etc/replicator, readOnly: true}
            - {name: state, mountPath: /var/lib/replicator}
            {{- if (.Values.xds).secretName }}
            - {name: xds-tls, mountPath: /etc/replicator-xds, readOnly: true}
            {{- end }}
      volumes:
        - name: config
          projected:
            sources:
              - configMap: {name: {{ $name }}}
              - secret:
                  name: {{ include "crdt-replicator.secret" . }}
                  items:
                    - {key: tls.crt, path: tls.crt}
                    - {key: tls.key, path: tls.key}
                    {{- if not .Values.tls.bundleConfigMap }}
                    - {key: ca.crt, path: ca.crt}
                    {{- end }}
              {{- with .Values.tls.bundleConfigMap }}
              - configMap:
                  name: {{ . }}
                  items: [{key: ca.crt, path: ca.crt}]
              {{- end }}
        - name: state
          {{- with .Values.stateClaim }}
          persistentVolumeClaim: {claimName: {{ . }}}
          {{- else }}
          emptyDir: {}
          {{- end }}
        {{- with (.Values.xds).secretName }}
        - name: xds-tls
          secret: {secretName: {{ quote . }}}
        {{- end }}
      {{- with mergeOverwrite (include "crdt-replicator.scheduling" . | fromYaml) .Values.pod }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "crdt-replicator.labels" . | nindent 4 }}
data:
  agent.yaml: |
    {{- toYaml .Values.config | nindent 4 }}
{{- if and $lease (gt (int .Values.replicas) 1) }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "crdt-replicator.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow  # Broken agents must not block a node drain.
  selector:
    matchLabels: {{- include "crdt-replicator.labels" . | nindent 6 }}
{{- end }}
