{{- /*
Template names are shared with parent charts, so each has a prefix.

`helm upgrade --reuse-values` uses the previous chart's defaults. Templates must therefore
tolerate the absence of every value that the schema does not require.
*/}}

{{- define "crdt-replicator.name" -}}
{{ .Values.fullnameOverride | default .Release.Name }}
{{- end }}

{{- define "crdt-replicator.labels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- /* Selects the leader, or the only agent if leader election is off. */}}
{{- define "crdt-replicator.leader" -}}
{{ include "crdt-replicator.labels" . }}
{{- if .Values.config.lease.enabled }}
replicator.dev/role: leader
{{- end }}
{{- end }}

{{- define "crdt-replicator.secret" -}}
{{ .Values.tls.secretName | default (printf "%s-tls" (include "crdt-replicator.name" .)) }}
{{- end }}

{{- /* Cluster-scoped names include the namespace, so releases of the same name do not collide. */}}
{{- define "crdt-replicator.clusterwide" -}}
{{ include "crdt-replicator.name" . }}.{{ .Release.Namespace }}
{{- end }}

{{- /* Empty under offline `helm template`, whose built-in capabilities list no kinds. */}}
{{- define "crdt-replicator.knowsCluster" -}}
{{ if .Capabilities.APIVersions.Has "apiextensions.k8s.io/v1/CustomResourceDefinition" }}true{{ end }}
{{- end }}

{{- /*
What the agents write into this cluster, as the JSON of `Scope` in replicator/cleanup/scope.py.
Shadow mode imports only into its canary namespaces.
*/}}
{{- define "crdt-replicator.writes" -}}
{{- $source := .Values.config.source }}
{{- $target := .Values.config.target }}
{{- $mode := $target.mode | default "mcs" }}
{{- $scope := dict "writer" "" "imports" list }}
{{- if and (eq $source.kind "kubernetes") (not $source.kubeconfig) }}
{{- $namespaces := $target.namespaces | default dict }}
{{- if eq $mode "mcs" }}
{{- $_ := set $scope "imports" (list $namespaces) }}
{{- else if and (eq $mode "shadow") $target.canary (not $target.path) }}
{{- $_ := set $scope "imports" (list $namespaces (dict "include" $target.canary)) }}
{{- end }}
{{- if or $scope.imports (ne ($source.advertise | default "pods") "pods") .Values.healthServices }}
{{- $_ := set $scope "writer" (printf "%s/%s" .Values.config.clusterset .Values.config.cluster) }}
{{- end }}
{{- end }}
{{- toJson $scope }}
{{- end }}

{{- /* A YAML map from name to port of the optional listeners that other pods can reach. */}}
{{- define "crdt-replicator.clientPorts" -}}
{{- $taken := list 7443 7481 }}
{{- range $name, $address := dict "discovery" .Values.config.discovery "xds" (.Values.config.xds).listen }}
{{- if and $address (not (regexMatch `^(127\.|localhost:|\[::1\]:)` $address)) }}
{{- $port := splitList ":" $address | last | atoi }}
{{- if or (lt $port 1) (gt $port 65535) (has $port $taken) }}
{{- fail (printf "config.%s: %q needs a fixed port that no other listener uses" $name $address) }}
{{- end }}
{{- $taken = append $taken $port }}
{{ $name }}: {{ $port }}
{{- end }}
{{- end }}
{{- end }}

{{- /*
Scheduling defaults, which `pod` overrides. Anti-affinity is used because topology spread
constraints skip nodes that have no zone label.
*/}}
{{- define "crdt-replicator.scheduling" -}}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- if ne (toString .Values.spread) "false" }}
affinity:
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
      - weight: 100
        podAffinityTerm:
          topologyKey: {{ . }}
          labelSelector:
            matchLabels: {{- include "crdt-replicator.labels" $ | nindent 14 }}
          {{- if and (include "crdt-replicator.knowsCluster" $) (semverCompare ">=1.31.0-0" $.Capabilities.KubeVersion.Version) }}
          matchLabelKeys: [pod-template-hash]  # Ignore the pods that a rollout replaces.
          {{- end }}
      {{- end }}
{{- end }}
{{- if eq (toString .Values.spread) "strict" }}
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: kubernetes.io/hostname
    whenUnsatisfiable: DoNotSchedule
    nodeTaintsPolicy: Honor  # A tainted control plane node is no second node.
    labelSelector:
      matchLabels: {{- include "crdt-replicator.labels" . | nindent 8 }}
    matchLabelKeys: [pod-template-hash]
{{- end }}
{{- end }}

{{- /*
Pod metadata defaults, which `podLabels` and `podAnnotations` override. A mesh proxy accepts every
outgoing connection, which would make every reachability probe succeed.
*/}}
{{- define "crdt-replicator.meshOptOut" -}}
labels:
  sidecar.istio.io/inject: "false"
  istio.io/dataplane-mode: none
  kuma.io/sidecar-injection: disabled
annotations:
  linkerd.io/inject: disabled
  consul.hashicorp.com/connect-inject: "false"
{{- end }}

{{/*
`replicator init` enables node agents before the mode is chosen. In the other modes, such as the
shadow mode of a migration, the agent writes no routes for which they could close connections.
*/}}
{{- define "crdt-replicator.hasNodeAgents" -}}
{{- $writesRoutes := and (eq .Values.config.source.kind "kubernetes") (eq (.Values.config.target.mode | default "mcs") "mcs") }}
{{- if and (.Values.nodeAgent).enabled $writesRoutes }}true{{ end }}
{{- end }}
