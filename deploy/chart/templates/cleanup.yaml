{{- /*
Deletes what the agents wrote, because routes that nothing updates end up at other services' pods.

- The hook is `post-delete`: the agents have lost their RBAC by then, and Helm removes the release
  even if the hook fails. It therefore needs RBAC and a NetworkPolicy of its own.
- Argo CD runs it as a PostDelete hook, only when the Application is deleted.
- Offline `helm template` renders no hook, because kubectl would apply it as an ordinary Job. If that
  happens anyway, the Job finds the Deployment and deletes nothing.
*/}}
{{- $scope := include "crdt-replicator.writes" . | fromJson }}
{{- if and $scope.writer (not .Values.keepOnUninstall) (include "crdt-replicator.knowsCluster" .) }}
{{- $name := printf "%s-cleanup" (include "crdt-replicator.name" .) }}
{{- $clusterwide := printf "%s.cleanup" (include "crdt-replicator.clusterwide" .) }}
{{- /* With the agents' labels, a failed pod would match the selectors of a reinstalled release. */}}
{{- $labels := dict "app.kubernetes.io/name" "crdt-replicator-cleanup" "app.kubernetes.io/instance" .Release.Name }}
{{- $hook := dict "helm.sh/hook" "post-delete" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded,hook-failed" }}
{{- $metadata := dict "name" $name "namespace" .Release.Namespace "labels" $labels "annotations" $hook }}
{{- $clusterMetadata := dict "name" $clusterwide "labels" $labels "annotations" $hook }}
{{- /*
`--atomic` and the Helm controllers of k3s and Flux answer a failure with an uninstall. So Helm writes
one marker before and one after each operation, and the Job deletes only if "finished" is the newer.

- A single marker that a second hook deletes would be rendered twice. Kustomize refuses that, and
  Flux passes every chart through it.
- The weights enclose the hooks of a parent chart.
- Argo CD has no `lookup`, and needs no markers: it never uninstalls to repair.
*/}}
{{- $markers := "" }}
{{- if lookup "v1" "ServiceAccount" .Release.Namespace "" }}
{{- $markers = printf "%s-helm" (include "crdt-replicator.name" .) }}
{{- range $stage, $when := dict "begun" "pre" "finished" "post" }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $markers }}-{{ $stage }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- toYaml $labels | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $when }}-install,{{ $when }}-upgrade,{{ $when }}-rollback
    helm.sh/hook-weight: {{ ternary "-1000000" "1000000" (eq $when "pre") | quote }}
    helm.sh/hook-delete-policy: before-hook-creation
    kubernetes.io/description: An uninstall deletes Replicator's routes only if {{ $markers }}-finished was written after {{ $markers }}-begun.
---
{{- end }}
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- toYaml $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {{- toYaml $clusterMetadata | nindent 2 }}
rules:
  # Objects that another release manages must stay.
  - apiGroups: [apps]
    resources: [deployments]
    verbs: [list]
  - apiGroups: [""]
    resources: [services]
    verbs: [list, delete]
  {{- if $scope.imports }}
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, delete]
  - apiGroups: [multicluster.x-k8s.io]
    resources: [serviceimports]
    verbs: [list, delete]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {{- toYaml $clusterMetadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $clusterwide }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- toYaml $metadata | nindent 2 }}
rules:
  # A terminating agent may still have a write in flight.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  {{- with $markers }}
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ . }}-begun, {{ . }}-finished]
    verbs: [get]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- toYaml $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
{{- if and .Values.networkPolicy .Values.networkPolicyEgress }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- toYaml $metadata | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- toYaml $labels | nindent 6 }}
  policyTypes: [Ingress, Egress]
  egress: {{- toYaml .Values.networkPolicyEgress | nindent 4 }}
{{- end }}
---
{{- $context := dict "Values" .Values "Release" .Release "Chart" .Chart "Capabilities" .Capabilities "name" $name "labels" $labels "scope" $scope "markers" $markers }}
{{- $pod := include "crdt-replicator.cleanupPod" $context }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* A Job's pod is immutable, so kubectl can apply another pod only under another name. */}}
  name: {{ include "crdt-replicator.name" . | trunc 46 }}-cleanup-{{ sha256sum $pod | trunc 8 }}
  namespace: {{ .Release.Namespace }}
  labels: {{- toYaml $labels | nindent 4 }}
  annotations:
    helm.sh/hook: post-delete
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded  # A failed Job keeps its log.
    helm.sh/hook-output-log-policy: hook-succeeded,hook-failed
    kubernetes.io/description: |-
      Deletes Replicator's EndpointSlices, ServiceImports, derived Services and companion Services.
      If this Job failed, its log lists what is left. If it has no log, all of them are left.
      See "If the clean-up fails" on the manual's Uninstall page.
spec:
  backoffLimit: 0  # The program retries by itself.
  # A pod that cannot start fails the hook before Helm's timeout of five minutes.
  activeDeadlineSeconds: 240
  template: {{- $pod | nindent 4 }}
{{- end }}

{{- define "crdt-replicator.cleanupPod" -}}
metadata:
  {{- $defaults := include "crdt-replicator.meshOptOut" . | fromYaml }}
  labels: {{- merge (dict) .labels (.Values.podLabels | default dict) $defaults.labels | toYaml | nindent 4 }}
  annotations: {{- merge (dict) (.Values.podAnnotations | default dict) $defaults.annotations | toYaml | nindent 4 }}
spec:
  serviceAccountName: {{ .name }}
  restartPolicy: Never
  enableServiceLinks: false
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: cleanup
      image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      command: [python3, -m, replicator.cleanup]
      args:
        - {{ toJson .scope | quote }}
        - {{ quote .Release.Namespace }}
        - app.kubernetes.io/instance={{ .Release.Name }},replicator.dev/agent=true
      {{- with .markers }}
      env:
        - {name: HELM_MARKERS, value: {{ quote . }}}
      {{- end }}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      resources: {{- toYaml .Values.resources | nindent 8 }}
  {{- /* The pod must pull, schedule and connect as the agents do, but needs no sidecar. */}}
  {{- $pod := merge (dict) .Values.pod (pick (include "crdt-replicator.scheduling" . | fromYaml) "priorityClassName") }}
  {{- with pick $pod "affinity" "dnsConfig" "dnsPolicy" "hostAliases" "hostNetwork" "hostUsers" "imagePullSecrets" "nodeName" "nodeSelector" "priorityClassName" "runtimeClassName" "schedulerName" "tolerations" }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}
