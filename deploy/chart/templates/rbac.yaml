{{- $name := include "crdt-replicator.name" . }}
{{- $source := .Values.config.source }}
{{- $target := .Values.config.target }}
{{- $shadow := eq ($target.mode | default "mcs") "shadow" }}
{{- /* Shadow mode is read-only unless it has canary namespaces. */}}
{{- $mcs := or (eq ($target.mode | default "mcs") "mcs") (and $shadow (not (empty $target.canary))) }}
{{- $nodes := ne ($source.advertise | default "pods") "pods" }}
{{- if and $nodes (eq $source.export "all") }}
{{- fail "config.source.advertise would open node ports for every Service; set config.source.export to service-export or annotated" }}
{{- end }}
{{- if .Values.config.lease.name }}
{{- fail "config.lease.name is no longer a setting; stop all of this cluster's agents, remove it, and then upgrade" }}
{{- end }}
{{- $companions := or $mcs $nodes .Values.healthServices }}
{{- $read := "[get, list, watch]" }}
{{- $write := "[get, list, watch, create, update, delete]" }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "crdt-replicator.labels" . | nindent 4 }}
{{- if eq $source.kind "kubernetes" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "crdt-replicator.clusterwide" . }}
  labels: {{- include "crdt-replicator.labels" . | nindent 4 }}
rules:
  # The UID of the kube-system namespace identifies the cluster.
  - apiGroups: [""]
    resources: [endpoints, namespaces]
    verbs: {{ $read }}
  # The agent writes only its companion Services and those that it derives from ServiceImports.
  - apiGroups: [""]
    resources: [services]
    verbs: {{ ternary $write $read (not (not $companions)) }}
  {{- if $nodes }}
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list, watch]
  {{- end }}
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: {{ ternary $write $read $mcs }}
  {{- if $mcs }}
  # OpenShift requires this for addresses inside the cluster's own networks.
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices/restricted]
    verbs: [create]
  # Cilium's release decides whether fallback endpoints are safe.
  - apiGroups: [apps]
    resources: [daemonsets]
    resourceNames: [cilium]
    verbs: [list]
  {{- end }}
  {{- if or $mcs $shadow (eq $source.export "service-export") }}
  - apiGroups: [multicluster.x-k8s.io]
    resources: [serviceexports]
    verbs: {{ $read }}
  {{- end }}
  {{- if or $mcs $shadow }}
  - apiGroups: [multicluster.x-k8s.io]
    resources: [serviceimports]
    verbs: {{ ternary $write $read $mcs }}
  {{- end }}
  {{- if $companions }}
  # The agent reports on global Services, companions and expiring certificates with Events.
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
  {{- end }}
  {{- if $mcs }}
  - apiGroups: [multicluster.x-k8s.io]
    resources: [serviceexports/status, serviceimports/status]
    verbs: [update]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "crdt-replicator.clusterwide" . }}
  labels: {{- include "crdt-replicator.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "crdt-replicator.clusterwide" . }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
{{- end }}
{{- $checkpoint := and (eq $source.kind "kubernetes") (not (has $target.mode (list "shadow" "directory" "none"))) }}
{{- if or .Values.config.lease.enabled $checkpoint $nodes }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "crdt-replicator.labels" . | nindent 4 }}
rules:
  {{- if not $companions }}
  # The agent announces expiring certificates with Events.
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
  {{- end }}
  {{- if or $checkpoint $nodes }}
  # The checkpoint of decisions and cluster health, and the node ports in use.
  # RBAC cannot limit `create` by name.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames:
      {{- if $checkpoint }}
      - "replicator-{{ .Values.config.cluster }}-state"
      {{- end }}
      {{- if $nodes }}
      - "replicator-{{ .Values.config.cluster }}-node-ports"
      {{- end }}
    verbs: [get, update]
  {{- end }}
  {{- if .Values.config.lease.enabled }}
  # The agents elect a leader with a Lease and label their pods with their role.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: ["replicator-{{ .Values.config.cluster }}"]
    verbs: [get, update]
  - apiGroups: [""]
    resources: [pods]
    verbs: [patch]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "crdt-replicator.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
{{- end }}
