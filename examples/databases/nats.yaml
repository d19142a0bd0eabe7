# One NATS server with JetStream for each of the clusters east, west and north.
# Replace the two placeholders: an image that has nats-server, and the cluster's name.
# The example has no authentication.
apiVersion: v1
kind: Service
metadata:
  name: nats
  namespace: queue
  annotations:
    replicator.dev/global: "true"
    replicator.dev/affinity: none
    replicator.dev/hostnames: "true"
spec:
  clusterIP: None
  # Members must find each other before they can become ready.
  publishNotReadyAddresses: true
  selector: {app: nats}
  ports:
    - {name: client, port: 4222}
    - {name: peer, port: 6222}
---
apiVersion: v1
kind: Service
metadata:
  name: nats-client
  namespace: queue
  annotations:
    replicator.dev/global: "true"
spec:
  selector: {app: nats}
  ports:
    - {name: client, port: 4222}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: nats
  namespace: queue
data:
  nats.conf: |
    server_name: __CLUSTER__
    http_port: 8222
    # Replace the connection to a lost peer within seconds.
    ping_interval: "2s"
    jetstream { store_dir: /data }
    cluster {
      name: queue
      port: 6222
      advertise: "nats-__CLUSTER__-0.nats.queue.svc.cluster.local:6222"
      # Clients stay with the address that they were given.
      no_advertise: true
      routes: [
        "nats://nats-east-0.nats.queue.svc.cluster.local:6222"
        "nats://nats-west-0.nats.queue.svc.cluster.local:6222"
        "nats://nats-north-0.nats.queue.svc.cluster.local:6222"
      ]
    }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  # The cluster's name makes the pod's name unique among all clusters.
  name: nats-__CLUSTER__
  namespace: queue
spec:
  serviceName: nats
  replicas: 1
  selector:
    matchLabels: {app: nats}
  template:
    metadata:
      labels: {app: nats}
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: nats
          image: __IMAGE__
          command: [nats-server, --config, /config/nats.conf]
          # A member is ready while it has a leader and its streams are current.
          readinessProbe:
            httpGet: {path: /healthz, port: 8222}
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            requests: {cpu: 100m, memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /config}
      volumes:
        - name: config
          configMap: {name: nats}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
