# Envoy in front of three nodes. README.md beside this file explains the settings.
static_resources:
  listeners:
  - name: http
    address: {socket_address: {address: 0.0.0.0, port_value: 8848}}
    filter_chains:
    - filters:
      - name: envoy.filters.network.http_connection_manager
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: http
          use_remote_address: true
          skip_xff_append: true
          common_http_protocol_options: {idle_timeout: 60s}
          http_filters:
          - name: envoy.filters.http.router
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
          route_config:
            name: nodes
            # Replaces the header that the caller sent, because the node trusts it.
            request_headers_to_add:
            - header: {key: x-forwarded-for, value: "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%"}
              append_action: OVERWRITE_IF_EXISTS_OR_ADD
            virtual_hosts:
            - name: nodes
              domains: ["*"]
              routes:
              - match: {safe_regex: {regex: ".*/roster/v1/cluster.*"}}
                direct_response: {status: 403}
              - match: {safe_regex: {regex: ".*/ops/+raft.*"}}
                direct_response: {status: 403}
              - match: {prefix: /}
                route:
                  cluster: http
                  timeout: 35s
                  retry_policy: {retry_on: connect-failure, num_retries: 2}
  - name: grpc
    address: {socket_address: {address: 0.0.0.0, port_value: 9848}}
    socket_options:
    - {description: SO_KEEPALIVE, level: 1, name: 9, int_value: 1, state: STATE_PREBIND}
    filter_chains:
    - filters:
      - name: envoy.filters.network.tcp_proxy
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
          stat_prefix: grpc
          cluster: grpc
          idle_timeout: 600s
          max_connect_attempts: 3
  clusters:
  - name: http
    type: STATIC
    connect_timeout: 2s
    lb_policy: ROUND_ROBIN
    # Shorter than the minute after which the node closes the connection.
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        common_http_protocol_options: {idle_timeout: 50s}
        explicit_http_config: {http_protocol_options: {}}
    health_checks: &checks
    - timeout: 3s
      interval: 2s
      unhealthy_threshold: 2
      healthy_threshold: 1
      http_health_check: {path: /v3/console/health/readiness}
    load_assignment:
      cluster_name: http
      endpoints:
      - lb_endpoints:
        - endpoint: {address: {socket_address: {address: 192.0.2.11, port_value: 8848}}}
        - endpoint: {address: {socket_address: {address: 192.0.2.12, port_value: 8848}}}
        - endpoint: {address: {socket_address: {address: 192.0.2.13, port_value: 8848}}}
  - name: grpc
    type: STATIC
    connect_timeout: 2s
    lb_policy: LEAST_REQUEST
    upstream_connection_options: {tcp_keepalive: {}}
    health_checks: *checks
    load_assignment:
      cluster_name: grpc
      endpoints:
      - lb_endpoints:
        # Clients connect to 9848, but the health check uses the main port.
        - endpoint:
            address: {socket_address: {address: 192.0.2.11, port_value: 9848}}
            health_check_config: {port_value: 8848}
        - endpoint:
            address: {socket_address: {address: 192.0.2.12, port_value: 9848}}
            health_check_config: {port_value: 8848}
        - endpoint:
            address: {socket_address: {address: 192.0.2.13, port_value: 9848}}
            health_check_config: {port_value: 8848}
