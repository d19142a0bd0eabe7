# A comment that starts with "--" describes the value below it.

# -- Agent configuration. `clusterset` and `cluster` are required. Every setting is accepted except
# those that the chart manages: `state`, `lease.namespace`, and `tls` other than `tls.refused`.
# A change restarts the pods, except a change to `probes`, which the agents reload.
config:
  # -- Address of the peer listener. `[::]` accepts IPv4 and IPv6. The port must be 7443.
  listen: "[::]:7443"
  # -- Address of the health and metrics listener. The port must be 7481.
  health: "[::]:7481"
  # -- Where the agent reads Services, and which of them it exports.
  source: {kind: kubernetes, export: service-export}
  # -- How the agent writes remote endpoints. The chart grants only the RBAC that the mode needs.
  target: {mode: mcs}
  # -- Leader election. If disabled, one agent runs and replication pauses during each rollout.
  lease: {enabled: true}

# -- Let the agent write the Services of `replicator.dev/health-service` although
# `config.target.mode` is `none` or `directory`. Mode `mcs` always may.
healthServices: false

nodeAgent:
  # -- Run a node agent on each selected node, which closes open connections that routing has moved away
  # from. It runs as root on the host's network with NET_ADMIN and NET_RAW. The values from
  # `replicator init` set this to `true`. It has no effect unless `config.target.mode` is `mcs`.
  enabled: false
  # -- Create a ValidatingAdmissionPolicy that keeps the agent's service account from changing the
  # node agents' pods. Disable this if you may not create such policies.
  admissionPolicy: true
  # -- Host port of the node agent's health and metrics listener.
  port: 7483
  # -- Labels that a node needs to get a node agent, besides `kubernetes.io/os: linux`.
  nodeSelector: {}
  # -- Affinity of the node agents. The chart adds rules against Fargate and virtual-kubelet nodes.
  affinity: {}
  # -- Tolerations of the node agents. The default tolerates every taint, and `[]` none.
  tolerations: [{operator: Exists}]
  # -- Resources of a node agent.
  resources:
    requests: {cpu: 50m, memory: 64Mi}

# -- Number of agent pods. Ignored if `config.lease.enabled` is false.
replicas: 2

# -- Base name of the chart's objects. Defaults to the release name. Set it in a subchart to avoid
# collisions with the parent chart's objects.
fullnameOverride: ""

# -- Keep the agents' EndpointSlices, ServiceImports, derived Services and companion Services when
# the release is uninstalled, so that a reinstall interrupts no client. Nothing updates them meanwhile.
keepOnUninstall: false

crds:
  # -- Create missing Multi-Cluster Services CRDs on the first install. The chart never changes or
  # deletes a CRD. Use this value instead of Helm's `--skip-crds`.
  install: true

image:
  # -- Repository of the agent image.
  repository: crdt-replicator
  # -- Image tag. Defaults to the chart's `appVersion`.
  tag: ""
  # -- Image pull policy.
  pullPolicy: IfNotPresent

tls:
  # -- Secret with `tls.crt`, `tls.key` and `ca.crt` for peer connections. Defaults to the base name
  # followed by `-tls`.
  secretName: ""
  # -- ConfigMap whose `ca.crt` is used as the trust bundle instead of the Secret's.
  bundleConfigMap: ""
  certManager:
    # -- Create a cert-manager Certificate that writes the Secret.
    enabled: false
    # -- The Certificate's `issuerRef`. All clusters must trust the issuer's CA, which needs an
    # ECDSA or RSA key.
    issuer: {group: cert-manager.io, kind: ClusterIssuer, name: ""}
    # -- Additional Certificate fields, such as `duration`, `privateKey`, or the `commonName` that
    # Vault roles require by default.
    spec: {}

peerService:
  # -- Type of the Service that other clusters connect to: `LoadBalancer`, `NodePort`, or
  # `ClusterIP` behind a gateway with TLS passthrough.
  type: LoadBalancer
  # -- Port of the peer Service.
  port: 7443
  # -- Node port of the peer Service. With 0, Kubernetes allocates one.
  nodePort: 0
  # -- Annotations of the peer Service. On AWS, choose instance targets: the Service selects only
  # the leader, and registering a new leader as an IP target can take minutes. IPv6 clusters need a
  # dual-stack NLB and usually IP targets; see the manual's Networking page.
  annotations: {}
  # -- Additional Service fields, such as `loadBalancerClass` or `ipFamilyPolicy`.
  spec: {}

xds:
  # -- Secret to mount at `/etc/replicator-xds`. Point `certificate`, `key` and `client_ca` of
  # `config.xds.tls` at its files, for example `/etc/replicator-xds/tls.crt`.
  secretName: ""

# -- Existing PersistentVolumeClaim for the state directory. Requires `config.lease.enabled: false`.
# By default the directory is an `emptyDir`.
stateClaim: ""
# -- The pod's `fsGroup` when `stateClaim` is set. Use `false` on OpenShift, which assigns its own.
fsGroup: 65532
# -- Set the safe sysctl `net.ipv4.ping_group_range` in the agent pods, so that MTU tests cover both
# directions. Disable this if an admission policy or the container runtime rejects it.
allowPing: true

podMonitor:
  # -- Create a PodMonitor and a PrometheusRule for the Prometheus Operator.
  enabled: false
  # -- Labels by which Prometheus selects the PodMonitor and the PrometheusRule.
  labels: {}

# -- Create a dashboard ConfigMap for Grafana's sidecar.
dashboard: false

# -- Create a NetworkPolicy that limits ingress to the peer, health, discovery and xDS ports.
networkPolicy: false
# -- Egress rules of that NetworkPolicy. The default permits all TCP and DNS, because reachability
# probes connect to pods on any port, and UDP port 9 for MTU tests. With `[]`, egress is
# left to your own policies.
networkPolicyEgress:
  - ports: [{protocol: TCP}, {protocol: UDP, port: 53}, {protocol: UDP, port: 5353}]
  - ports: [{protocol: UDP, port: 9}]

# -- Create FlowSchemas that raise the API priority of the agent's requests, so that other
# controllers cannot delay a failover. Disable this if you may not create FlowSchemas.
flowSchema: true

# -- Resource requests and limits of the agent container.
# The manual's Sizing page shows what the default covers.
resources:
  requests: {cpu: 250m, memory: 256Mi}

# -- Prefer different nodes and zones for the agent pods. They still run on a single node. `strict` requires different nodes if the cluster has several, and lets a rollout stop one pod first.
spread: true
# -- PriorityClass of the agent pods. Most failovers need an agent, so choose a high priority.
priorityClassName: ""
# -- Additional pod labels. They override the chart's opt-outs from Istio and Kuma injection.
podLabels: {}
# -- Additional pod annotations. They override the chart's opt-outs from Linkerd and Consul injection.
podAnnotations: {}
# -- Additional pod spec fields, such as `imagePullSecrets`, `nodeSelector` or `tolerations`.
pod: {}
