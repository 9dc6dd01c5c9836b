# Envoy passes all requests on to the service `orders`. Roster tells it where that is. `run` fills in $port and $roster.
dynamic_resources:
  cds_config: { resource_api_version: V3, ads: {} }
  ads_config:
    api_type: DELTA_GRPC
    transport_api_version: V3
    grpc_services: [{ envoy_grpc: { cluster_name: roster } }]
static_resources:
  clusters:
    - name: roster
      type: STRICT_DNS
      typed_extension_protocol_options:
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          explicit_http_config: { http2_protocol_options: {} }
      load_assignment:
        cluster_name: roster
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: $roster } } }
  listeners:
    - address: { socket_address: { address: 127.0.0.1, port_value: $port } }
      filter_chains:
        - filters:
            - name: http
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: shop
                http_filters:
                  - name: router
                    typed_config: { "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router }
                route_config:
                  validate_clusters: false # Envoy gets the cluster after its start
                  virtual_hosts:
                    - name: shop
                      domains: ["*"]
                      routes: [{ match: { prefix: / }, route: { cluster: public~DEFAULT_GROUP~orders } }]
