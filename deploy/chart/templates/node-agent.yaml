{{- if include "crdt-replicator.hasNodeAgents" . }}
{{- $base := include "crdt-replicator.name" . }}
{{- $name := printf "%s-node-agent" $base }}
{{- $wide := printf "%s.node-agent" (include "crdt-replicator.clusterwide" .) }}
{{- $port := .Values.nodeAgent.port | default 7483 | int }}
{{- /* Another name label keeps these pods out of the agents' Services and policies. */}}
{{- $labels := dict "app.kubernetes.io/name" (printf "%s-node-agent" .Chart.Name) "app.kubernetes.io/instance" .Release.Name }}
{{- $orders := printf "%s-connections" $base | trunc 63 | trimSuffix "-" }}
{{- /* Helm drops a value that is set to null, together with its default. */}}
{{- $selector := merge (dict "kubernetes.io/os" "linux") (.Values.nodeAgent.nodeSelector | default dict) }}
{{- $tolerations := dig "tolerations" (list (dict "operator" "Exists")) .Values.nodeAgent }}
{{- $resources := dig "resources" (dict "requests" (dict "cpu" "50m" "memory" "64Mi")) .Values.nodeAgent }}
{{- /* A virtual node cannot run a DaemonSet's pod. Terms are alternatives, so each gets the rules. */}}
{{- $noFargate := dict "key" "eks.amazonaws.com/compute-type" "operator" "NotIn" "values" (list "fargate") }}
{{- $noVirtualKubelet := dict "key" "type" "operator" "NotIn" "values" (list "virtual-kubelet") }}
{{- $required := dict "requiredDuringSchedulingIgnoredDuringExecution" (dict "nodeSelectorTerms" (list dict)) }}
{{- $affinity := merge (deepCopy (.Values.nodeAgent.affinity | default dict)) (dict "nodeAffinity" $required) }}
{{- range $affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms }}
{{- $_ := set . "matchExpressions" (concat (.matchExpressions | default list) (list $noFargate $noVirtualKubelet)) }}
{{- end }}
# The agent writes its orders here.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $base }}-connections
  namespace: {{ .Release.Namespace }}
  labels: {{- toYaml $labels | nindent 4 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- toYaml $labels | nindent 4 }}
{{- range $role, $grant := dict $name (list $name "[list, watch]") (printf "%s-connections" $base) (list $base "[get, update]") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $role }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- toYaml $labels | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $base }}-connections]
    verbs: {{ last $grant }}
  {{- if eq (first $grant) $base }}
  # The agent finds the node agents, to ask for their state and their connections.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  # The DaemonSet's placement shows which nodes have no node agent on purpose.
  - apiGroups: [apps]
    resources: [daemonsets]
    verbs: [list]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $role }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- toYaml $labels | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $role }}}
subjects:
  - {kind: ServiceAccount, name: {{ first $grant }}, namespace: {{ $.Release.Namespace }}}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $wide }}
  labels: {{- toYaml $labels | nindent 4 }}
rules:
  # Before a planned closing, a node agent checks that another endpoint is ready.
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $wide }}
  labels: {{- toYaml $labels | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $wide }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $wide }}-coverage
  labels: {{- toYaml $labels | nindent 4 }}
rules:
  # The agent names the nodes that have no node agent.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $wide }}-coverage
  labels: {{- toYaml $labels | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $wide }}-coverage}
subjects:
  - {kind: ServiceAccount, name: {{ $base }}, namespace: {{ .Release.Namespace }}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- toYaml $labels | nindent 4 }}
    replicator.dev/orders: {{ $orders }}
spec:
  updateStrategy: {rollingUpdate: {maxUnavailable: 25%}}
  selector:
    matchLabels: {{- toYaml $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- toYaml $labels | nindent 8 }}
        replicator.dev/orders: {{ $orders }}
    spec:
      serviceAccountName: {{ $name }}
      enableServiceLinks: false
      hostNetwork: true
      nodeSelector: {{- toYaml $selector | nindent 8 }}
      affinity: {{- toYaml $affinity | nindent 8 }}
      tolerations: {{- toYaml $tolerations | nindent 8 }}
      terminationGracePeriodSeconds: 10
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with (.Values.pod).imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: node-agent
          image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - node-agent
            - --config-map={{ $base }}-connections
            - --namespace={{ .Release.Namespace }}
            - --address=$(POD_IP)
            - --port={{ $port }}
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
          ports:
            - {name: health, containerPort: {{ $port }}}
          readinessProbe:
            httpGet: {path: /healthz, port: health}
          securityContext:
            runAsUser: 0  # Kubernetes gives added capabilities only to root.
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            seccompProfile: {type: RuntimeDefault}
            capabilities: {drop: [ALL], add: [NET_ADMIN, NET_RAW]}
          resources: {{- toYaml $resources | nindent 12 }}
{{- if .Values.podMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- merge (dict) $labels (.Values.podMonitor.labels | default dict) | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- toYaml $labels | nindent 6 }}
  podMetricsEndpoints:
    - port: health
{{- end }}
{{- end }}
