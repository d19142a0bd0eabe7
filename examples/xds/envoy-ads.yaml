# Envoy receives all clusters and endpoints from the agent. Listeners and routes stay in this file.
node: {id: edge-1, cluster: edge}
dynamic_resources:
  ads_config:
    api_type: GRPC
    transport_api_version: V3
    set_node_on_first_message_only: true
    grpc_services:
      - envoy_grpc:
          cluster_name: replicator
          retry_policy:  # Reconnect quickly after a leader change.
            retry_back_off: {base_interval: 0.25s, max_interval: 2s}
  cds_config:
    ads: {}
    resource_api_version: V3
    initial_fetch_timeout: 0s  # Accept no traffic until the agent has answered.
static_resources:
  listeners:
    - name: cart
      address:
        socket_address: {address: 127.0.0.1, port_value: 10000}
      filter_chains:
        - filters:
            - name: http
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: cart
                route_config:
                  validate_clusters: false
                  virtual_hosts:
                    - name: cart
                      domains: ["*"]
                      routes:
                        - match: {prefix: /, grpc: {}}
                          route: {cluster: "cart.shop:grpc"}
                        - match: {prefix: /}
                          route: {cluster: "cart.shop:http"}
                http_filters:
                  - name: router
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
  clusters:
    - name: replicator
      type: STRICT_DNS
      connect_timeout: 2s  # The Service selects a lost leader until a standby has taken over.
      load_assignment:
        cluster_name: replicator
        endpoints:
          - lb_endpoints:
              - endpoint:
                  address:
                    socket_address: {address: 127.0.0.1, port_value: 18000}
      typed_extension_protocol_options:
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          explicit_http_config:
            http2_protocol_options:
              # Only these pings reveal a leader that was lost with its node.
              connection_keepalive: {interval: 2s, timeout: 3s}
