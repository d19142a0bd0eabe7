# Objects of one cluster -> elements.  A row of items is [service, address, port number or null, fields that
# differ from a ready endpoint]; a row of skipped is [reason, object, address if any].
cases:
  - case: EC17
    title: objects that serve as locks are no endpoints
    objects:
      - {kind: Endpoints, apiVersion: v1, metadata: {name: elector, namespace: batch, annotations: {control-plane.alpha.kubernetes.io/leader: '{"holderIdentity":"a"}'}}, subsets: []}
      - {kind: Endpoints, apiVersion: v1, metadata: {name: cart, namespace: shop}, subsets: [{addresses: [{ip: 10.20.1.4}], ports: [{name: http, port: 8080}]}]}
    items: [[cart, 10.20.1.4, 8080]]
    skipped: [[leader_election, Endpoints/batch/elector]]
  - case: EC18
    title: an Endpoints object and the slice mirrored from it are one pair of backends
    objects: &mirrored
      - {kind: Endpoints, apiVersion: v1, metadata: {name: ledger, namespace: shop}, subsets: [{addresses: [{ip: 192.168.2.31}, {ip: 192.168.2.32}], ports: [{name: db, port: 5432}]}]}
      - {kind: EndpointSlice, apiVersion: discovery.k8s.io/v1, metadata: {name: ledger-m5, namespace: shop, labels: {kubernetes.io/service-name: ledger, endpointslice.kubernetes.io/managed-by: endpointslicemirroring-controller.k8s.io}}, addressType: IPv4, ports: [{name: db, port: 5432}], endpoints: [{addresses: [192.168.2.31]}, {addresses: [192.168.2.32]}]}
    items: [[ledger, 192.168.2.31, 5432], [ledger, 192.168.2.32, 5432]]
  - case: EC18
    title: Endpoints that are mirrored nowhere are read
    objects:
      - {kind: Endpoints, apiVersion: v1, metadata: {name: ledger, namespace: shop, labels: {endpointslice.kubernetes.io/skip-mirror: "true"}}, subsets: [{addresses: [{ip: 192.168.2.31}], notReadyAddresses: [{ip: 192.168.2.32}], ports: [{name: db, port: 5432}]}]}
    items: [[ledger, 192.168.2.31, 5432], [ledger, 192.168.2.32, 5432, {ready: false, serving: false}]]
  - case: EC19
    title: an address in two slices is one endpoint, and neither slice hides the other's
    objects:
      - {kind: EndpointSlice, metadata: {name: cart-a, namespace: shop, labels: {kubernetes.io/service-name: cart}}, addressType: IPv4, ports: [{name: http, port: 8080}], endpoints: [{addresses: [10.20.1.4], targetRef: {kind: Pod, name: cart-0, uid: p0}}, {addresses: [10.20.1.5], targetRef: {kind: Pod, name: cart-1, uid: p1}}]}
      - {kind: EndpointSlice, metadata: {name: cart-b, namespace: shop, labels: {kubernetes.io/service-name: cart}}, addressType: IPv4, ports: [{name: http, port: 8080}], endpoints: [{addresses: [10.20.1.6], targetRef: {kind: Pod, name: cart-2, uid: p2}}, {addresses: [10.20.1.4], targetRef: {kind: Pod, name: cart-0, uid: p0}}]}
    items: [[cart, 10.20.1.4, 8080, {pod: cart-0}], [cart, 10.20.1.5, 8080, {pod: cart-1}], [cart, 10.20.1.6, 8080, {pod: cart-2}]]
  - case: EC23
    title: what does not say ready is ready
    objects:
      - {kind: EndpointSlice, metadata: {name: ledger-1, namespace: shop, labels: {kubernetes.io/service-name: ledger}}, addressType: IPv4, ports: [{name: db, port: 5432}], endpoints: [{addresses: [192.168.2.41]}, {addresses: [192.168.2.42], conditions: {}}, {addresses: [192.168.2.43], conditions: {ready: null, serving: null, terminating: null}}, {addresses: [192.168.2.44], conditions: {ready: false}}, {addresses: [192.168.2.45], conditions: null}, {addresses: [192.168.2.46], conditions: {serving: false}}]}
    items: [[ledger, 192.168.2.41, 5432], [ledger, 192.168.2.42, 5432], [ledger, 192.168.2.43, 5432], [ledger, 192.168.2.44, 5432, {ready: false, serving: false}], [ledger, 192.168.2.45, 5432], [ledger, 192.168.2.46, 5432, {serving: false}]]
  - case: EC24
    title: draining endpoints keep their three conditions
    objects:
      - {kind: EndpointSlice, metadata: {name: cart-a, namespace: shop, labels: {kubernetes.io/service-name: cart}}, addressType: IPv4, ports: [{name: http, port: 8080}], endpoints: [{addresses: [10.20.1.4], conditions: {ready: false, serving: true, terminating: true}}, {addresses: [10.20.1.6], conditions: {ready: false, serving: false, terminating: true}}, {addresses: [10.20.1.7], conditions: {ready: true, serving: true, terminating: true}}]}
    items: [[cart, 10.20.1.4, 8080, {ready: false, terminating: true}], [cart, 10.20.1.6, 8080, {ready: false, serving: false, terminating: true}], [cart, 10.20.1.7, 8080, {terminating: true}]]
  - case: EC27
    title: names and address types of the future are left out, the service's addresses are not
    objects:
      - {kind: EndpointSlice, metadata: {name: ext-a, namespace: shop, labels: {kubernetes.io/service-name: ext}}, addressType: FQDN, ports: [{name: https, port: 443}], endpoints: [{addresses: [api.partner.example]}]}
      - {kind: EndpointSlice, metadata: {name: ext-b, namespace: shop, labels: {kubernetes.io/service-name: ext}}, addressType: IPv7, ports: [{name: https, port: 443}], endpoints: [{addresses: ["1:2"]}]}
      - {kind: EndpointSlice, metadata: {name: ext-c, namespace: shop, labels: {kubernetes.io/service-name: ext}}, addressType: IPv4, ports: [{name: https, port: 443}], endpoints: [{addresses: [192.168.2.80]}]}
    items: [[ext, 192.168.2.80, 443]]
    skipped: [[fqdn, EndpointSlice/shop/ext-a], [address_type, EndpointSlice/shop/ext-b]]
  - case: EC28
    title: one pod with two addresses is two endpoints
    objects:
      - {kind: EndpointSlice, metadata: {name: cart-6, namespace: shop, labels: {kubernetes.io/service-name: cart}}, addressType: IPv6, ports: [{name: http, port: 8080}], endpoints: [{addresses: ["FD00:DB8:20:1::4"], targetRef: {kind: Pod, name: cart-0, uid: p0}}]}
      - {kind: EndpointSlice, metadata: {name: cart-4, namespace: shop, labels: {kubernetes.io/service-name: cart}}, addressType: IPv4, ports: [{name: http, port: 8080}], endpoints: [{addresses: [10.20.1.4], targetRef: {kind: Pod, name: cart-0, uid: p0}}]}
    items: [[cart, 10.20.1.4, 8080, {pod: cart-0}], [cart, "fd00:db8:20:1::4", 8080, {pod: cart-0}]]
  - case: EC29
    title: an address that must not travel drops only its endpoint
    objects:
      - {kind: EndpointSlice, metadata: {name: cart-a, namespace: shop, labels: {kubernetes.io/service-name: cart}}, addressType: IPv4, ports: [{name: http, port: 8080}], endpoints: [{addresses: [127.0.0.1]}, {addresses: [10.20.1.4]}, {addresses: [169.254.169.254]}, {addresses: ["10.020.1.4"]}]}
    items: [[cart, 10.20.1.4, 8080]]
    skipped: [[leading_zero, EndpointSlice/shop/cart-a, 10.020.1.4], [link_local, EndpointSlice/shop/cart-a, 169.254.169.254], [loopback, EndpointSlice/shop/cart-a, 127.0.0.1]]
  - case: EC32
    title: host names are kept as given and never made up
    objects:
      - {kind: EndpointSlice, metadata: {name: db-a, namespace: shop, labels: {kubernetes.io/service-name: db, service.kubernetes.io/headless: ""}}, addressType: IPv4, ports: [{name: pg, port: 5432}], endpoints: [{addresses: [10.20.3.1], hostname: db-0, targetRef: {kind: Pod, name: db-0, uid: p0}}, {addresses: [10.20.3.2], targetRef: {kind: Pod, name: db-1, uid: p1}}, {addresses: [10.20.3.3, 10.20.3.4], hostname: db-2}]}
    items: [[db, 10.20.3.1, 5432, {hostname: db-0, pod: db-0}], [db, 10.20.3.2, 5432, {pod: db-1}], [db, 10.20.3.3, 5432, {hostname: db-2}], [db, 10.20.3.4, 5432, {hostname: db-2}]]
  - case: EC33
    title: slices of nobody and of other importers
    objects:
      - {kind: EndpointSlice, metadata: {name: stray, namespace: shop}, addressType: IPv4, ports: [{port: 80}], endpoints: [{addresses: [192.168.2.50]}]}
      - {kind: EndpointSlice, metadata: {name: stray-2, namespace: shop, labels: {kubernetes.io/service-name: ""}}, addressType: IPv4, ports: [{port: 80}], endpoints: [{addresses: [192.168.2.51]}]}
      - {kind: EndpointSlice, metadata: {name: manual, namespace: shop, labels: {kubernetes.io/service-name: ledger, endpointslice.kubernetes.io/managed-by: ops-team.example}}, addressType: IPv4, ports: [{name: db, port: 5432}], endpoints: [{addresses: [192.168.2.52]}]}
      - {kind: EndpointSlice, metadata: {name: imported, namespace: shop, labels: {kubernetes.io/service-name: ledger, multicluster.kubernetes.io/source-cluster: mesa, endpointslice.kubernetes.io/managed-by: another.example}}, addressType: IPv4, ports: [{name: db, port: 5432}], endpoints: [{addresses: [10.40.0.9]}]}
    items: [[ledger, 192.168.2.52, 5432]]
    skipped: [[imported, EndpointSlice/shop/imported], [no_service_label, EndpointSlice/shop/stray], [no_service_label, EndpointSlice/shop/stray-2]]
  - case: EC33
    title: an importer that does not say from which cluster is one all the same
    objects:
      - {kind: EndpointSlice, metadata: {name: imported-x, namespace: shop, labels: {kubernetes.io/service-name: imported-9cfu7k, multicluster.kubernetes.io/service-name: cart, endpointslice.kubernetes.io/managed-by: another.example}}, addressType: IPv4, ports: [{name: http, port: 8080}], endpoints: [{addresses: [10.40.0.9]}]}
    items: []
    skipped: [[imported, EndpointSlice/shop/imported-x]]
  - case: EC35
    title: fields of the future are ignored, the zone is kept, hints are not
    objects:
      - {kind: EndpointSlice, metadata: {name: cart-a, namespace: shop, labels: {kubernetes.io/service-name: cart}, futureMeta: {x: 1}}, addressType: IPv4, futureTop: [1], ports: [{name: http, port: 8080, futurePort: yes-please}], endpoints: [{addresses: [10.20.1.4], conditions: {ready: true, draining: false}, nodeName: n-1, zone: zone-a, hints: {forZones: [{name: zone-a}], forRacks: [{name: r-9}]}, deprecatedTopology: {region: north}}]}
    items: [[cart, 10.20.1.4, 8080, {node: n-1, zone: zone-a}]]
  - case: EC70
    title: what an importer wrote is never exported
    objects:
      - {kind: EndpointSlice, metadata: {name: cart-mesa-1q, namespace: shop, labels: {multicluster.kubernetes.io/service-name: cart, multicluster.kubernetes.io/source-cluster: mesa, endpointslice.kubernetes.io/managed-by: replicator.example}}, addressType: IPv4, ports: [{name: http, port: 8080}], endpoints: [{addresses: [10.40.1.4]}]}
      - {kind: EndpointSlice, metadata: {name: cart-mesa-2r, namespace: shop, labels: {kubernetes.io/service-name: cart, endpointslice.kubernetes.io/managed-by: crdt-replicator}}, addressType: IPv4, ports: [{name: http, port: 8080}], endpoints: [{addresses: [10.40.1.5]}]}
    items: []
    skipped: [[imported, EndpointSlice/shop/cart-mesa-1q], [own_output, EndpointSlice/shop/cart-mesa-2r]]
  - case: E4
    title: null ports are all ports, an empty list is none
    objects:
      - {kind: EndpointSlice, metadata: {name: all, namespace: shop, labels: {kubernetes.io/service-name: all}}, addressType: IPv4, ports: null, endpoints: [{addresses: [10.20.1.4]}]}
      - {kind: EndpointSlice, metadata: {name: none, namespace: shop, labels: {kubernetes.io/service-name: none}}, addressType: IPv4, ports: [], endpoints: [{addresses: [10.20.1.4]}]}
      - {kind: EndpointSlice, metadata: {name: zero, namespace: shop, labels: {kubernetes.io/service-name: zero}}, addressType: IPv4, ports: [{port: 0}], endpoints: [{addresses: [10.20.1.4]}]}
    items: [[all, 10.20.1.4, null]]
    skipped: [[no_ports, EndpointSlice/shop/none], [bad_port, EndpointSlice/shop/zero]]
  - case: E15
    title: the cluster's own services and kinds of others stay out
    objects:
      - {kind: EndpointSlice, metadata: {name: dns, namespace: kube-system, labels: {kubernetes.io/service-name: dns}}, addressType: IPv4, ports: [{port: 53}], endpoints: [{addresses: [10.20.1.4]}]}
      - {kind: EndpointSlice, metadata: {name: kubernetes, namespace: default, labels: {kubernetes.io/service-name: kubernetes}}, addressType: IPv4, ports: [{port: 443}], endpoints: [{addresses: [192.168.2.1]}]}
      - {kind: Deployment, apiVersion: apps/v1, metadata: {name: cart, namespace: shop}}
      - {kind: ClusterRole, apiVersion: rbac.authorization.k8s.io/v1, metadata: {name: "system:node"}}
      - {kind: Service, apiVersion: serving.knative.dev/v1, metadata: {name: hello, namespace: shop}}
      - {kind: Service, apiVersion: v1, metadata: {name: cart, namespace: shop}, spec: {type: ExternalName}}
      - {kind: EndpointSlice, metadata: {name: cart, namespace: shop, labels: {kubernetes.io/service-name: cart}}, addressType: IPv4, ports: [{port: 53}], endpoints: [{addresses: [10.20.1.4]}]}
    items: []
    skipped: [[unknown_kind, ClusterRole], [unknown_kind, Deployment/shop/cart], [api_server, EndpointSlice/default/kubernetes], [namespace_excluded, EndpointSlice/kube-system/dns], [unknown_kind, Service/shop/hello]]
