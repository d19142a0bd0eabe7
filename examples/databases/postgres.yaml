# One PostgreSQL server for each of the clusters east, west and north. Patroni elects the primary.
# Replace the two placeholders: an image with PostgreSQL 15, Patroni and etcd, and the cluster's name.
# The Secret `postgres` holds the key `password`, which must be the same in every cluster.
apiVersion: v1
kind: Service
metadata:
  name: postgres
  namespace: pg
spec:
  clusterIP: None
  # Replicas are never Ready, and need their names too.
  publishNotReadyAddresses: true
  selector: {app: postgres}
  ports:
    - {name: postgres, port: 5432}
    - {name: patroni, port: 8008}
    - {name: etcd, port: 2380}
---
apiVersion: multicluster.x-k8s.io/v1beta1
kind: ServiceExport
metadata:
  name: postgres
  namespace: pg
---
apiVersion: v1
kind: Service
metadata:
  name: postgres-client
  namespace: pg
  annotations:
    replicator.dev/global: "true"
    replicator.dev/single-writer: "true"
spec:
  selector: {app: postgres}
  ports:
    - {name: postgres, port: 5432}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: patroni
  namespace: pg
data:
  patroni.yaml: |
    scope: postgres
    name: __CLUSTER__
    etcd: {proxy: "http://127.0.0.1:2379"}
    restapi:
      listen: "*:8008"  # every IP family that the kernel has
      connect_address: postgres-0.__CLUSTER__.postgres.pg.svc.clusterset.local:8008
    bootstrap:
      initdb: [data-checksums, {encoding: UTF8}]
      dcs:
        ttl: 20
        loop_wait: 3
        retry_timeout: 5
        postgresql: {use_pg_rewind: true}
    postgresql:
      listen: "*:5432"
      connect_address: postgres-0.__CLUSTER__.postgres.pg.svc.clusterset.local:5432
      bin_dir: /usr/lib/postgresql/15/bin
      data_dir: /data/postgres
      pgpass: /tmp/pgpass
      parameters: {unix_socket_directories: /tmp}
      pg_hba:
        - host all all all scram-sha-256
        - host replication replication all scram-sha-256
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: postgres
  namespace: pg
spec:
  serviceName: postgres
  replicas: 1
  # A rolling update would wait for a replica to become Ready.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels: {app: postgres}
  template:
    metadata:
      labels: {app: postgres}
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        fsGroup: 65534
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: patroni
          image: __IMAGE__
          command: [patroni, /config/patroni.yaml]
          env:
            - name: PGPASSWORD
              valueFrom:
                secretKeyRef: {name: postgres, key: password}
            - {name: PATRONI_SUPERUSER_USERNAME, value: postgres}
            - {name: PATRONI_SUPERUSER_PASSWORD, value: $(PGPASSWORD)}
            - {name: PATRONI_REPLICATION_USERNAME, value: replication}
            - {name: PATRONI_REPLICATION_PASSWORD, value: $(PGPASSWORD)}
            - {name: PATRONI_RESTAPI_USERNAME, value: patroni}
            - {name: PATRONI_RESTAPI_PASSWORD, value: $(PGPASSWORD)}
            - {name: PATRONICTL_CONFIG_FILE, value: /config/patroni.yaml}
          # Only the primary is Ready, so the Service for clients reaches no other pod.
          readinessProbe:
            httpGet: {path: /primary, port: 8008}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /config}
        - name: etcd
          image: __IMAGE__
          command:
            - etcd
            - --name=__CLUSTER__
            - --data-dir=/data/etcd
            - --pre-vote
            # Debian's etcd lacks the gateway that Patroni's `etcd3` setting needs.
            - --enable-v2
            - "--initial-cluster=\
              east=http://postgres-0.east.postgres.pg.svc.clusterset.local:2380,\
              west=http://postgres-0.west.postgres.pg.svc.clusterset.local:2380,\
              north=http://postgres-0.north.postgres.pg.svc.clusterset.local:2380"
            - --initial-advertise-peer-urls=http://postgres-0.__CLUSTER__.postgres.pg.svc.clusterset.local:2380
            # For etcd, 0.0.0.0 includes IPv6.
            - --listen-peer-urls=http://0.0.0.0:2380
            - --listen-client-urls=http://127.0.0.1:2379
            - --advertise-client-urls=http://127.0.0.1:2379
          resources:
            requests: {cpu: 100m, memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
      volumes:
        - name: config
          configMap: {name: patroni}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
