{{- $name := include "crdt-replicator.name" . }}
{{- $clientPorts := include "crdt-replicator.clientPorts" . | fromYaml }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peers
  namespace: {{ .Release.Namespace }}
  labels: {{- include "crdt-replicator.labels" . | nindent 4 }}
  {{- with .Values.peerService.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.peerService.type }}
  publishNotReadyAddresses: true  # A new agent contacts its peers before it becomes ready.
  selector: {{- include "crdt-replicator.leader" . | nindent 4 }}
  ports:
    - name: peers
      port: {{ .Values.peerService.port }}
      targetPort: peers
      {{- with .Values.peerService.nodePort }}
      nodePort: {{ . }}
      {{- end }}
  {{- with .Values.peerService.spec }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-metrics
  namespace: {{ .Release.Namespace }}
  labels: {{- include "crdt-replicator.labels" . | nindent 4 }}
spec:
  clusterIP: None  # Each pod is scraped separately.
  selector: {{- include "crdt-replicator.labels" . | nindent 4 }}
  ports:
    - {name: metrics, port: 7481, targetPort: health}
{{- range $listener, $port := $clientPorts }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $listener }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "crdt-replicator.labels" $ | nindent 4 }}
spec:
  selector: {{- include "crdt-replicator.leader" $ | nindent 4 }}
  ports:
    - {name: {{ $listener }}, port: {{ $port }}, targetPort: {{ $listener }}}
{{- end }}
{{- if .Values.podMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "crdt-replicator.labels" . | nindent 4 }}
    {{- with .Values.podMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels: {{- include "crdt-replicator.labels" . | nindent 6 }}
  podMetricsEndpoints:
    - port: health
      # Alerts need these labels to tell clusters apart. Some metrics have them already.
      honorLabels: true
      relabelings:
        - {targetLabel: clusterset, replacement: {{ .Values.config.clusterset | quote }}}
        - {targetLabel: local_cluster, replacement: {{ .Values.config.cluster | quote }}}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "crdt-replicator.labels" . | nindent 4 }}
    {{- with .Values.podMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- .Files.Get "files/alerts.yaml" | nindent 2 }}
{{- end }}
{{- if .Values.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "crdt-replicator.labels" . | nindent 4 }}
    grafana_dashboard: "1"
data:
  replicator.json: |
    {{- .Files.Get "files/dashboard.json" | nindent 4 }}
{{- end }}
{{- if .Values.networkPolicy }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "crdt-replicator.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "crdt-replicator.labels" . | nindent 6 }}
  policyTypes: [Ingress{{ if .Values.networkPolicyEgress }}, Egress{{ end }}]
  ingress:
    - ports:
        - port: peers
        - port: health
        {{- range $listener, $_ := $clientPorts }}
        - port: {{ $listener }}
        {{- end }}
  {{- with .Values.networkPolicyEgress }}
  egress:
    {{- toYaml . | nindent 4 }}
    {{- if $.Values.config.lease.enabled }}
    # A standby asks the leader on its health port, and takes probe requests from its peer port.
    - to:
        - podSelector:
            matchLabels: {{- include "crdt-replicator.labels" $ | nindent 14 }}
      ports: [{protocol: TCP, port: 7481}, {protocol: TCP, port: 7443}]
    {{- end }}
    {{- if include "crdt-replicator.hasNodeAgents" $ }}
    # The leader asks the node agents, which have their nodes' addresses.
    - ports: [{protocol: TCP, port: {{ $.Values.nodeAgent.port | default 7483 | int }}}]
    {{- end }}
  {{- end }}
{{- end }}
