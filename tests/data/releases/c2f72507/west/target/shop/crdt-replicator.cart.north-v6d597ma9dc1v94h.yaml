apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: crdt-replicator.cart.north-v6d597ma9dc1v94h
  namespace: shop
  labels:
    endpointslice.kubernetes.io/managed-by: crdt-replicator
    multicluster.kubernetes.io/source-cluster: north
    multicluster.kubernetes.io/service-name: cart
    kubernetes.io/service-name: derived-bsqa4s8pq5
  annotations:
    replicator.dev/slice-key: '["cart","north","IPv4","2sgmvm3q1el5cig8",0]'
    replicator.dev/published: '{"10.3.0.2":"ready"}'
    replicator.dev/format: '1.7'
addressType: IPv4
ports:
- name: http
  protocol: TCP
  port: 8080
endpoints:
- addresses:
  - 10.3.0.1
  conditions:
    ready: true
    serving: true
    terminating: false
- addresses:
  - 10.3.0.2
  conditions:
    ready: false
    serving: false
    terminating: false
