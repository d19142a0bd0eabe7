# One member of a MongoDB replica set for each of the clusters east, west and north.
# Replace the placeholder with an image that has mongod. The example has no authentication.
apiVersion: v1
kind: Service
metadata:
  name: mongo
  namespace: documents
spec:
  clusterIP: None
  # A starting member looks for its own name in the replica set.
  publishNotReadyAddresses: true
  selector: {app: mongo}
  ports:
    - {name: mongo, port: 27017}
---
apiVersion: multicluster.x-k8s.io/v1beta1
kind: ServiceExport
metadata:
  name: mongo
  namespace: documents
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: mongo
  namespace: documents
spec:
  serviceName: mongo
  replicas: 1
  selector:
    matchLabels: {app: mongo}
  template:
    metadata:
      labels: {app: mongo}
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        fsGroup: 65534
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: mongo
          image: __IMAGE__
          command: [mongod, --replSet=main, --dbpath=/data, --ipv6, --bind_ip_all]
          # Drivers find the primary themselves, so every member is Ready.
          readinessProbe:
            tcpSocket: {port: 27017}
            periodSeconds: 2
          resources:
            requests: {cpu: 100m, memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
