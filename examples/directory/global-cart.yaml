# What clients ask for, with the policy of this machine's clients.
apiVersion: v1
kind: Service
metadata:
  name: cart
  namespace: shop
  annotations:
    replicator.dev/global: "true"
    replicator.dev/backend: cart-local
    replicator.dev/failover: "iad,*"
spec:
  ports: [{name: grpc, port: 50051}]
---
# This machine's servers.
apiVersion: v1
kind: Service
metadata: {name: cart-local, namespace: shop}
spec:
  ports: [{name: grpc, port: 50051}]
---
apiVersion: v1
kind: Endpoints
metadata: {name: cart-local, namespace: shop}
subsets:
  - addresses: [{ip: 192.0.2.1}]
    ports: [{name: grpc, port: 50051}]
