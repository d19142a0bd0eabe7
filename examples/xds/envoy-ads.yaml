# Envoy receives a cluster for each Service port from the agent. Listeners and routes stay in this
# file, as does the cluster `cart`, which also avoids pods that answer 502, 503 or 504.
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
                stream_idle_timeout: 60s  # An HTTP request ends once it has been silent this long.
                route_config:
                  validate_clusters: false
                  virtual_hosts:
                    - name: cart
                      domains: ["*"]
                      routes:
                        # Envoy's default timeout would end every stream and download after 15 s.
                        - match: {prefix: /, grpc: {}}
                          route: {cluster: "cart.shop:grpc", timeout: 0s, idle_timeout: 0s}
                        - match:
                            prefix: /
                            headers:  # Only these methods are safe to repeat.
                              - {name: ":method", string_match: {safe_regex: {regex: GET|HEAD}}}
                          route:
                            cluster: cart
                            timeout: 0s
                            retry_policy:
                              retry_on: gateway-error
                              num_retries: 3
                              host_selection_retry_max_attempts: 3
                              retry_host_predicate:
                                - name: previous_hosts
                                  typed_config:
                                    "@type": type.googleapis.com/envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate
                        - match: {prefix: /}
                          route:
                            cluster: cart
                            timeout: 0s
                            # The request has not been sent if the connection fails.
                            retry_policy: {retry_on: connect-failure, num_retries: 3}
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
    - name: cart
      type: EDS
      eds_cluster_config:
        service_name: "cart.shop:http"
        eds_config: {ads: {}, resource_api_version: V3, initial_fetch_timeout: 0s}
      connect_timeout: 1s
      lb_policy: LEAST_REQUEST
      least_request_lb_config:
        # By default, open requests would lower the weight of a distant cluster.
        active_request_bias: {default_value: 0, runtime_key: cart.active_request_bias}
      ignore_health_on_host_removal: true
      circuit_breakers:
        thresholds:
          - max_connections: 1000000  # These three limits are 1,024 by default.
            max_pending_requests: 1000000
            max_requests: 1000000
            retry_budget: {min_retry_concurrency: 20}  # Above that, a fifth of the open requests.
      outlier_detection:
        consecutive_gateway_failure: 5  # One request with its retries cannot eject a pod.
        enforcing_consecutive_gateway_failure: 100
        enforcing_consecutive_5xx: 0  # A 500 is usually the fault of one page, not of the pod.
        enforcing_success_rate: 0
        max_ejection_percent: 100
      common_lb_config:
        update_merge_window: 0s  # An ejection would otherwise take up to a second to apply.
        healthy_panic_threshold: {value: 20}  # If nearly all pods are ejected, Envoy uses all.
