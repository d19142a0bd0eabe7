# One Valkey server and one Sentinel for each of the clusters east, west and north.
# Replace the two placeholders: an image with Valkey 9 and a shell, and the cluster's name.
# The example has no authentication.
apiVersion: v1
kind: Service
metadata:
  name: valkey
  namespace: cache
spec:
  clusterIP: None
  # Replicas are never Ready, and they and their Sentinels need names too.
  publishNotReadyAddresses: true
  selector: {app: valkey}
  ports:
    - {name: valkey, port: 6379}
    - {name: sentinel, port: 26379}
---
apiVersion: multicluster.x-k8s.io/v1beta1
kind: ServiceExport
metadata:
  name: valkey
  namespace: cache
---
apiVersion: v1
kind: Service
metadata:
  name: valkey-client
  namespace: cache
  annotations:
    replicator.dev/global: "true"
    replicator.dev/single-writer: "true"
spec:
  selector: {app: valkey}
  ports:
    - {name: valkey, port: 6379}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: valkey
  namespace: cache
data:
  valkey.conf: |
    dir /data
    appendonly yes
    protected-mode no
    replica-announce-ip valkey-0.__CLUSTER__.valkey.cache.svc.clusterset.local
    # An isolated primary refuses writes, which it would lose.
    min-replicas-to-write 1
    min-replicas-max-lag 3
  sentinel.conf: |
    sentinel resolve-hostnames yes
    sentinel announce-hostnames yes
    sentinel announce-ip valkey-0.__CLUSTER__.valkey.cache.svc.clusterset.local
    sentinel monitor main valkey-0.east.valkey.cache.svc.clusterset.local 6379 2
    sentinel down-after-milliseconds main 5000
    sentinel failover-timeout main 15000
  # Sentinel records each election in both files, so they are copied only once.
  first-start.sh: |
    [ -e /data/sentinel.conf ] && exit
    cat /config/valkey.conf > /data/valkey.conf
    if [ __CLUSTER__ != east ]; then
      echo "replicaof valkey-0.east.valkey.cache.svc.clusterset.local 6379" >> /data/valkey.conf
    fi
    cat /config/sentinel.conf > /data/sentinel.conf
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: valkey
  namespace: cache
spec:
  serviceName: valkey
  replicas: 1
  # A rolling update would wait for a replica to become Ready.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels: {app: valkey}
  template:
    metadata:
      labels: {app: valkey}
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        fsGroup: 65534
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        - name: first-start
          image: __IMAGE__
          command: [sh, -e, /config/first-start.sh]
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /config}
      containers:
        - name: valkey
          image: __IMAGE__
          command: [valkey-server, /data/valkey.conf]
          # A write that changes nothing. A replica refuses it, and so does an isolated primary.
          readinessProbe:
            exec:
              command: [valkey-cli, -e, del, readiness-probe]
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          resources:
            requests: {cpu: 100m, memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
        - name: sentinel
          image: __IMAGE__
          command: [valkey-server, /data/sentinel.conf, --sentinel]
          resources:
            requests: {cpu: 100m, memory: 32Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
      volumes:
        - name: config
          configMap: {name: valkey}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
