{{- /*
The agents label their pods, but RBAC cannot limit that right to their own. A node agent's pod is
root on its node, and the same right could replace its image. The policy applies only to the
agent's account, and always permits the pods that run as that account.
*/}}
{{- $version := "admissionregistration.k8s.io/v1" }}
{{- $served := or (not (include "crdt-replicator.knowsCluster" .)) (.Capabilities.APIVersions.Has (printf "%s/ValidatingAdmissionPolicy" $version)) }}
{{- $nodeAgent := .Values.nodeAgent | default dict }}
{{- if and $served (include "crdt-replicator.hasNodeAgents" .) .Values.config.lease.enabled (ne (toString $nodeAgent.admissionPolicy) "false") }}
{{- $account := include "crdt-replicator.name" . }}
{{- $name := printf "%s.own-pods" (include "crdt-replicator.clusterwide" .) }}
apiVersion: {{ $version }}
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "crdt-replicator.labels" . | nindent 4 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [pods]
  matchConditions:
    - name: agent
      expression: request.userInfo.username == 'system:serviceaccount:{{ .Release.Namespace }}:{{ $account }}'
  validations:
    - expression: has(oldObject.spec.serviceAccountName) && oldObject.spec.serviceAccountName == '{{ $account }}'
      message: the Replicator agent may update only pods that run as its own service account
      reason: Forbidden
---
apiVersion: {{ $version }}
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels: {{- include "crdt-replicator.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
  matchResources:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: {{ quote .Release.Namespace }}
{{- end }}
