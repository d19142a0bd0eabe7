---
# Source: crdt-replicator/templates/deployment.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: replicator
  namespace: replicator-system
  labels:
    app.kubernetes.io/name: crdt-replicator
    app.kubernetes.io/instance: replicator
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow  # Broken agents must not block a node drain.
  selector:
    matchLabels:
      app.kubernetes.io/name: crdt-replicator
      app.kubernetes.io/instance: replicator
---
# Source: crdt-replicator/templates/rbac.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: replicator
  namespace: replicator-system
  labels:
    app.kubernetes.io/name: crdt-replicator
    app.kubernetes.io/instance: replicator
---
# Source: crdt-replicator/templates/deployment.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: replicator
  namespace: replicator-system
  labels:
    app.kubernetes.io/name: crdt-replicator
    app.kubernetes.io/instance: replicator
data:
  agent.yaml: |
    cluster: east
    clusterset: prod
    health: '[::]:7481'
    lease:
      enabled: true
    listen: '[::]:7443'
    peers:
    - cluster: west
      url: https://west.mesh.example:7443
    source:
      export: service-export
      kind: kubernetes
    target:
      mode: mcs
---
# Source: crdt-replicator/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: replicator.replicator-system
  labels:
    app.kubernetes.io/name: crdt-replicator
    app.kubernetes.io/instance: replicator
rules:
  # The UID of the kube-system namespace identifies the cluster.
  - apiGroups: [""]
    resources: [endpoints, namespaces]
    verbs: [get, list, watch]
  # The agent writes only its companion Services and those that it derives from ServiceImports.
  - apiGroups: [""]
    resources: [services]
    verbs: [get, list, watch, create, update, delete]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [get, list, watch, create, update, delete]
  # OpenShift requires this for addresses inside the cluster's own networks.
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices/restricted]
    verbs: [create]
  # Cilium's release decides whether fallback endpoints are safe.
  - apiGroups: [apps]
    resources: [daemonsets]
    resourceNames: [cilium]
    verbs: [list]
  - apiGroups: [multicluster.x-k8s.io]
    resources: [serviceexports]
    verbs: [get, list, watch]
  - apiGroups: [multicluster.x-k8s.io]
    resources: [serviceimports]
    verbs: [get, list, watch, create, update, delete]
  # The agent reports on global Services, companions and expiring certificates with Events.
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
  - apiGroups: [multicluster.x-k8s.io]
    resources: [serviceexports/status, serviceimports/status]
    verbs: [update]
---
# Source: crdt-replicator/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: replicator.replicator-system
  labels:
    app.kubernetes.io/name: crdt-replicator
    app.kubernetes.io/instance: replicator
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: replicator.replicator-system}
subjects:
  - {kind: ServiceAccount, name: replicator, namespace: replicator-system}
---
# Source: crdt-replicator/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: replicator
  namespace: replicator-system
  labels:
    app.kubernetes.io/name: crdt-replicator
    app.kubernetes.io/instance: replicator
rules:
  # The checkpoint of decisions and cluster health, and the node ports in use.
  # RBAC cannot limit `create` by name.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames:
      - "replicator-east-state"
    verbs: [get, update]
  # The agents elect a leader with a Lease and label their pods with their role.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: ["replicator-east"]
    verbs: [get, update]
  - apiGroups: [""]
    resources: [pods]
    verbs: [patch]
---
# Source: crdt-replicator/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: replicator
  namespace: replicator-system
  labels:
    app.kubernetes.io/name: crdt-replicator
    app.kubernetes.io/instance: replicator
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: replicator}
subjects:
  - {kind: ServiceAccount, name: replicator, namespace: replicator-system}
---
# Source: crdt-replicator/templates/network.yaml
apiVersion: v1
kind: Service
metadata:
  name: replicator-peers
  namespace: replicator-system
  labels:
    app.kubernetes.io/name: crdt-replicator
    app.kubernetes.io/instance: replicator
spec:
  type: LoadBalancer
  publishNotReadyAddresses: true  # A new agent contacts its peers before it becomes ready.
  selector:
    app.kubernetes.io/name: crdt-replicator
    app.kubernetes.io/instance: replicator
    replicator.dev/role: leader
  ports:
    - name: peers
      port: 7443
      targetPort: peers
---
# Source: crdt-replicator/templates/network.yaml
apiVersion: v1
kind: Service
metadata:
  name: replicator-metrics
  namespace: replicator-system
  labels:
    app.kubernetes.io/name: crdt-replicator
    app.kubernetes.io/instance: replicator
spec:
  clusterIP: None  # Each pod is scraped separately.
  selector:
    app.kubernetes.io/name: crdt-replicator
    app.kubernetes.io/instance: replicator
  ports:
    - {name: metrics, port: 7481, targetPort: health}
---
# Source: crdt-replicator/templates/deployment.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: replicator
  namespace: replicator-system
  labels:
    app.kubernetes.io/name: crdt-replicator
    app.kubernetes.io/instance: replicator
  annotations:
    replicator.dev/writes: "{\"imports\":[{}],\"writer\":\"prod/east\"}"
spec:
  replicas: 2
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}  # Explicit, so that a switch to Recreate removes it.
  selector:
    matchLabels:
      app.kubernetes.io/name: crdt-replicator
      app.kubernetes.io/instance: replicator
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: replicator
        app.kubernetes.io/name: crdt-replicator
        istio.io/dataplane-mode: none
        kuma.io/sidecar-injection: disabled
        replicator.dev/agent: "true"
        sidecar.istio.io/inject: "false"
      annotations:
        consul.hashicorp.com/connect-inject: "false"
        linkerd.io/inject: disabled
        replicator.dev/config: 021287d1ab94c15b46eccb64b771f93666b8c386c4bf25b3bf72ca184db66cd7
    spec:
      serviceAccountName: replicator
      enableServiceLinks: false
      terminationGracePeriodSeconds: 20
      securityContext:
        runAsNonRoot: true  # The image has a numeric user ID.
        seccompProfile: {type: RuntimeDefault}
        sysctls: [{name: net.ipv4.ping_group_range, value: "0 65535"}]
      containers:
        - name: agent
          image: crdt-replicator:2.2.0
          imagePullPolicy: IfNotPresent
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
            - {name: TMPDIR, value: /var/lib/replicator}
          ports:
            - {name: peers, containerPort: 7443}
            - {name: health, containerPort: 7481}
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
          resources:
            requests:
              cpu: 250m
              memory: 256Mi
          volumeMounts:
            - {name: config, mountPath: /etc/replicator, readOnly: true}
            - {name: state, mountPath: /var/lib/replicator}
      volumes:
        - name: config
          projected:
            sources:
              - configMap: {name: replicator}
              - secret:
                  name: replicator-tls
                  items:
                    - {key: tls.crt, path: tls.crt}
                    - {key: tls.key, path: tls.key}
                    - {key: ca.crt, path: ca.crt}
        - name: state
          emptyDir: {}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/instance: replicator
                  app.kubernetes.io/name: crdt-replicator
              topologyKey: kubernetes.io/hostname
            weight: 100
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/instance: replicator
                  app.kubernetes.io/name: crdt-replicator
              topologyKey: topology.kubernetes.io/zone
            weight: 100
---
# Source: crdt-replicator/templates/flowschema.yaml
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata:
  name: replicator.replicator-system.lease
  labels:
    app.kubernetes.io/name: crdt-replicator
    app.kubernetes.io/instance: replicator
spec:
  priorityLevelConfiguration: {name: leader-election}
  matchingPrecedence: 1000
  distinguisherMethod: {type: ByUser}
  rules:
    - subjects:
        - kind: ServiceAccount
          serviceAccount:
            name: "replicator"
            namespace: "replicator-system"
      resourceRules:
        - apiGroups: [coordination.k8s.io]
          resources: [leases]
          verbs: [create, get, update]
          namespaces: ["replicator-system"]
---
# Source: crdt-replicator/templates/flowschema.yaml
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata:
  name: replicator.replicator-system.requests
  labels:
    app.kubernetes.io/name: crdt-replicator
    app.kubernetes.io/instance: replicator
spec:
  priorityLevelConfiguration: {name: workload-high}
  matchingPrecedence: 1100
  distinguisherMethod: {type: ByUser}
  rules:
    - subjects:
        - kind: ServiceAccount
          serviceAccount:
            name: "replicator"
            namespace: "replicator-system"
      resourceRules:
        - apiGroups: ["*"]
          resources: ["*"]
          verbs: ["*"]
          namespaces: ["*"]
          clusterScope: true
