apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: crdt-replicator.cart.fjord-ilbnldr3vvsd3mth
  namespace: shop
  labels:
    endpointslice.kubernetes.io/managed-by: crdt-replicator
    multicluster.kubernetes.io/source-cluster: fjord
    multicluster.kubernetes.io/service-name: cart
    kubernetes.io/service-name: derived-bsqa4s8pq5
  annotations:
    replicator.dev/slice-key: '["cart","fjord","IPv4","2sgmvm3q1el5cig8",0]'
    replicator.dev/published: '{"10.20.1.4":"ready","10.20.1.5":"ready"}'
    replicator.dev/format: '1.7'
addressType: IPv4
ports:
- name: http
  protocol: TCP
  port: 8080
endpoints:
- addresses:
  - 10.20.1.4
  conditions:
    ready: false
    serving: false
    terminating: false
- addresses:
  - 10.20.1.5
  conditions:
    ready: false
    serving: false
    terminating: false
