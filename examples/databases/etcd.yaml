# One etcd member for each of the clusters east, west and north.
# Replace the two placeholders: an image that has etcd and etcdctl, and the cluster's name.
# The Secret `etcd-tls` holds ca.crt, tls.crt and tls.key.
apiVersion: v1
kind: Service
metadata:
  name: etcd
  namespace: db
spec:
  clusterIP: None
  # Members must find each other before they can become ready.
  publishNotReadyAddresses: true
  selector: {app: etcd}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
---
apiVersion: multicluster.x-k8s.io/v1beta1
kind: ServiceExport
metadata:
  name: etcd
  namespace: db
---
apiVersion: v1
kind: Service
metadata:
  name: etcd-client
  namespace: db
  annotations:
    replicator.dev/global: "true"
spec:
  selector: {app: etcd}
  ports:
    - {name: client, port: 2379}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: etcd
  namespace: db
spec:
  serviceName: etcd
  replicas: 1
  selector:
    matchLabels: {app: etcd}
  template:
    metadata:
      labels: {app: etcd}
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: etcd
          image: __IMAGE__
          command:
            - etcd
            - --name=__CLUSTER__
            - --data-dir=/data/etcd
            - --pre-vote
            - "--initial-cluster=\
              east=https://etcd-0.east.etcd.db.svc.clusterset.local:2380,\
              west=https://etcd-0.west.etcd.db.svc.clusterset.local:2380,\
              north=https://etcd-0.north.etcd.db.svc.clusterset.local:2380"
            - --initial-advertise-peer-urls=https://etcd-0.__CLUSTER__.etcd.db.svc.clusterset.local:2380
            - --advertise-client-urls=https://etcd-0.__CLUSTER__.etcd.db.svc.clusterset.local:2379
            # For etcd, 0.0.0.0 includes IPv6.
            - --listen-peer-urls=https://0.0.0.0:2380
            - --listen-client-urls=https://0.0.0.0:2379
            - --listen-metrics-urls=http://0.0.0.0:2381
            - --peer-client-cert-auth
            - --peer-trusted-ca-file=/tls/ca.crt
            - --peer-cert-file=/tls/tls.crt
            - --peer-key-file=/tls/tls.key
            - --client-cert-auth
            - --trusted-ca-file=/tls/ca.crt
            - --cert-file=/tls/tls.crt
            - --key-file=/tls/tls.key
          env:
            - {name: ETCDCTL_ENDPOINTS, value: "https://etcd-client.db.svc.cluster.local:2379"}
            - {name: ETCDCTL_CACERT, value: /tls/ca.crt}
            - {name: ETCDCTL_CERT, value: /tls/tls.crt}
            - {name: ETCDCTL_KEY, value: /tls/tls.key}
          # A member is ready while it belongs to a quorum.
          readinessProbe:
            httpGet: {path: /health, port: 2381}
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            requests: {cpu: 100m, memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tls, mountPath: /tls}
      volumes:
        - name: tls
          secret: {secretName: etcd-tls}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
