//! Builds the xDS resources: a listener, a cluster and the endpoints for each name.
//!
//! Listeners and clusters depend on the name only. So they always exist, and are never taken back.
//! What changes is in the endpoints. Clients fail at once for a service without endpoints, and
//! would wait 15 s for a listener that does not exist.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use bytes::Bytes;
use prost::Message;
use roster_model::{Instance, limits};
use roster_wire::proto::{
    google::protobuf::{Any, UInt32Value},
    xds::{
        Address, AggregatedConfigSource, ApiListener, Cluster, ClusterLoadAssignment,
        CommonLbConfig, ConfigSource, EdsClusterConfig, Endpoint, Http2ProtocolOptions,
        HttpConnectionManager, HttpFilter, HttpProtocolOptions, LbEndpoint, Listener, Locality,
        LocalityLbEndpoints, Percent, Route, RouteAction, RouteConfiguration, RouteMatch,
        SocketAddress, VirtualHost, address, cluster, config_source,
        http_protocol_options::ExplicitHttpConfig, lb_endpoint, route_action, route_match,
        socket_address,
    },
};

use crate::xds::name;

/// The value of `V3` in Envoy's enum `ApiVersion`.
const API_VERSION_V3: i32 = 2;
/// The largest weight of an endpoint, in hundredths.
const MAX_WEIGHT: f64 = 1e6;

/// The addresses of endpoints, grouped by their weight in hundredths.
type EndpointsByWeight = BTreeMap<u32, Vec<(IpAddr, u16)>>;

/// The types of resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ResourceType {
    /// Leads a gRPC client from the name in its target to a cluster (LDS).
    Listener,
    /// A service (CDS).
    Cluster,
    /// The instances of a service (EDS).
    Endpoints,
}

impl ResourceType {
    /// All kinds, in the order in which clients need them.
    pub const ALL: [Self; 3] = [Self::Listener, Self::Cluster, Self::Endpoints];

    /// The type URL of the resources.
    pub fn type_url(self) -> &'static str {
        match self {
            Self::Listener => "type.googleapis.com/envoy.config.listener.v3.Listener",
            Self::Cluster => "type.googleapis.com/envoy.config.cluster.v3.Cluster",
            Self::Endpoints => "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment",
        }
    }

    /// The kind with this type URL.
    pub fn of(type_url: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|kind| kind.type_url() == type_url)
    }
}

const ROUTER: &str = "type.googleapis.com/envoy.extensions.filters.http.router.v3.Router";
const CONNECTION_MANAGER: &str = "type.googleapis.com/envoy.extensions.filters.network.\
                                  http_connection_manager.v3.HttpConnectionManager";
const HTTP_OPTIONS: &str =
    "type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions";

/// Packs a message into a protobuf `Any` with this type URL.
fn any(type_url: &str, message: &impl Message) -> Any {
    Any {
        type_url: type_url.to_owned(),
        value: message.encode_to_vec().into(),
    }
}

/// The name of the xDS cluster to which the listener `asked` routes: the canonical name of its
/// service. An illegal name stays as it is, and that cluster has no endpoints.
fn cluster_of(asked: &str) -> String {
    name::service(asked).map_or_else(|_| asked.to_owned(), |service| name::of(&service))
}

/// Builds the xDS listener with exactly the name `asked`. It routes all calls to the cluster of the
/// service with that name.
pub fn listener(asked: &str) -> Any {
    // One route takes all paths of all hosts.
    let path = route_match::PathSpecifier::Prefix(String::new());
    let route = Route {
        r#match: Some(RouteMatch {
            path_specifier: Some(path),
        }),
        route: Some(RouteAction {
            cluster_specifier: Some(route_action::ClusterSpecifier::Cluster(cluster_of(asked))),
        }),
    };
    let host = VirtualHost {
        name: "all".into(),
        domains: vec!["*".into()],
        routes: vec![route],
    };

    let router = Any {
        type_url: ROUTER.into(),
        value: Bytes::new(),
    };
    let manager = HttpConnectionManager {
        route_config: Some(RouteConfiguration {
            name: "all".into(),
            virtual_hosts: vec![host],
        }),
        http_filters: vec![HttpFilter {
            name: "router".into(),
            typed_config: Some(router),
        }],
    };

    let api_listener = Some(ApiListener {
        api_listener: Some(any(CONNECTION_MANAGER, &manager)),
    });
    any(
        ResourceType::Listener.type_url(),
        &Listener {
            name: asked.into(),
            api_listener,
        },
    )
}

/// Builds the xDS cluster with the name `asked`, whose endpoints come over the same stream. Envoy
/// uses HTTP/2 for it, and calls no unhealthy endpoints.
pub fn cluster(asked: &str) -> Any {
    let specifier = config_source::ConfigSourceSpecifier::Ads(AggregatedConfigSource {});
    let source = ConfigSource {
        config_source_specifier: Some(specifier),
        resource_api_version: API_VERSION_V3,
    };

    let http2 = ExplicitHttpConfig {
        http2_protocol_options: Some(Http2ProtocolOptions {}),
    };
    let options = any(
        HTTP_OPTIONS,
        &HttpProtocolOptions {
            explicit_http_config: Some(http2),
        },
    );

    let cluster = Cluster {
        name: asked.into(),
        cluster_discovery_type: Some(cluster::ClusterDiscoveryType::Type(
            cluster::DiscoveryType::Eds.into(),
        )),
        eds_cluster_config: Some(EdsClusterConfig {
            eds_config: Some(source),
        }),
        common_lb_config: Some(CommonLbConfig {
            // Turns off Envoy's panic mode, in which it would also call unhealthy endpoints.
            healthy_panic_threshold: Some(Percent { value: 0.0 }),
        }),
        typed_extension_protocol_options: [(
            "envoy.extensions.upstreams.http.v3.HttpProtocolOptions".into(),
            options,
        )]
        .into(),
    };
    any(ResourceType::Cluster.type_url(), &cluster)
}

/// Encodes instances as a `ClusterLoadAssignment` without a cluster name, with one locality for
/// each weight. Leaves out host names and repeated addresses, which clients reject, and all beyond
/// `limits::XDS_ENDPOINTS`.
pub(super) fn endpoints<'a>(instances: impl Iterator<Item = &'a Instance>) -> Bytes {
    let by_weight = group_by_weight(instances);
    let divisor = weight_divisor(&by_weight);

    let localities = by_weight.into_iter().map(|(weight, endpoints)| {
        // The locality is named after the original weight, because scaled ones may coincide.
        let scaled_weight = (weight / divisor).max(1);
        locality(scaled_weight, weight, endpoints)
    });
    ClusterLoadAssignment {
        cluster_name: String::new(),
        endpoints: localities.collect(),
    }
    .encode_to_vec()
    .into()
}

/// Groups the addresses of the instances that xDS clients accept by their weight.
fn group_by_weight<'a>(instances: impl Iterator<Item = &'a Instance>) -> EndpointsByWeight {
    let mut addresses = BTreeSet::new();
    let mut by_weight = EndpointsByWeight::new();
    for instance in instances {
        // gRPC clients and Envoy reject host names and repeated addresses. Envoy then rejects all
        // other services, too.
        let Ok(ip) = instance.ip.parse::<IpAddr>() else {
            continue;
        };
        if addresses.len() >= limits::XDS_ENDPOINTS {
            break;
        }
        if addresses.insert((ip, instance.port)) {
            // xDS takes whole numbers above 0, so weights are given in hundredths.
            let weight = (instance.weight * 100.0).ceil().clamp(1.0, MAX_WEIGHT) as u32;
            by_weight
                .entry(weight)
                .or_default()
                .push((ip, instance.port));
        }
    }
    by_weight
}

/// What to divide each weight by, so that their sum fits into 32 bits. Usually 1. It aims at half
/// of the range, which leaves room for the weights that are rounded up to 1.
fn weight_divisor(by_weight: &EndpointsByWeight) -> u32 {
    let total: u64 = by_weight
        .iter()
        .map(|(weight, endpoints)| u64::from(*weight) * endpoints.len() as u64)
        .sum();
    let max_total = u64::from(u32::MAX / 2);
    u32::try_from(total / max_total + 1).unwrap_or(u32::MAX)
}

/// Builds the xDS locality `weight-{name}` for endpoints that each have `weight`. Its own weight is
/// their sum, because gRPC clients use only the weight of the locality, and Envoy only those of the
/// endpoints.
fn locality(weight: u32, name: u32, mut endpoints: Vec<(IpAddr, u16)>) -> LocalityLbEndpoints {
    endpoints.sort_unstable();
    let together = weight.saturating_mul(u32::try_from(endpoints.len()).unwrap_or(u32::MAX));
    let endpoints = endpoints
        .into_iter()
        .map(|(ip, port)| weighted_endpoint(ip, port, weight));

    LocalityLbEndpoints {
        locality: Some(Locality {
            sub_zone: format!("weight-{name}"),
        }),
        lb_endpoints: endpoints.collect(),
        load_balancing_weight: Some(UInt32Value { value: together }),
    }
}

/// Builds the xDS endpoint of one instance.
fn weighted_endpoint(ip: IpAddr, port: u16, weight: u32) -> LbEndpoint {
    let port = socket_address::PortSpecifier::PortValue(port.into());
    let address = SocketAddress {
        address: ip.to_string(),
        port_specifier: Some(port),
    };
    let address = Address {
        address: Some(address::Address::SocketAddress(address)),
    };
    let endpoint = lb_endpoint::HostIdentifier::Endpoint(Endpoint {
        address: Some(address),
    });
    LbEndpoint {
        host_identifier: Some(endpoint),
        load_balancing_weight: Some(UInt32Value { value: weight }),
    }
}

/// Builds the EDS resource for the cluster `asked` from `endpoints`, an encoded
/// `ClusterLoadAssignment` without a name.
pub fn assignment(asked: &str, endpoints: &Bytes) -> Any {
    // Encoded messages can be concatenated. So the endpoints are encoded once for all clients.
    let mut value = ClusterLoadAssignment {
        cluster_name: asked.into(),
        endpoints: Vec::new(),
    }
    .encode_to_vec();
    value.extend_from_slice(endpoints);
    Any {
        type_url: ResourceType::Endpoints.type_url().into(),
        value: value.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn instance(ip: &str, port: u16, weight: f64) -> Instance {
        Instance {
            ip: ip.into(),
            port,
            weight,
            ..Instance::default()
        }
    }

    fn decoded(instances: &[Instance]) -> ClusterLoadAssignment {
        let any = assignment("orders", &endpoints(instances.iter()));
        ClusterLoadAssignment::decode(any.value).expect("valid")
    }

    #[test]
    fn each_weight_has_a_locality_and_clients_reject_nothing() {
        let all = [
            instance("10.0.0.2", 1, 9.0),
            instance("10.0.0.1", 1, 1.0),
            instance("host.example", 1, 1.0),
            instance("10.0.0.1", 1, 1.0),
            instance("::1", 2, 1.0),
            instance("10.0.0.3", 1, 0.001),
        ];
        let decoded = decoded(&all);
        assert_eq!(decoded.cluster_name, "orders");
        let weight = |one: &LocalityLbEndpoints| {
            one.load_balancing_weight
                .expect("without it clients ignore the locality")
                .value
        };
        let weights = decoded
            .endpoints
            .iter()
            .map(|one| (weight(one), one.lb_endpoints.len()));
        assert_eq!(weights.collect::<Vec<_>>(), [(1, 1), (200, 2), (900, 1)]);
        assert!(
            decoded.endpoints.iter().all(|one| one.locality.is_some()),
            "grpcio, Go and Node reject it missing"
        );
    }

    #[test]
    fn the_sum_of_weights_fits_into_32_bits() {
        let all: Vec<Instance> = (0..60_000_u32)
            .map(|number| instance(&std::net::Ipv4Addr::from(number).to_string(), 1, 10_000.0))
            .collect();
        let sum: u64 = decoded(&all)
            .endpoints
            .iter()
            .map(|one| u64::from(one.load_balancing_weight.expect("set").value))
            .sum();
        assert!(sum > 0 && sum < u64::from(u32::MAX), "{sum}");
    }

    #[test]
    fn a_service_without_instances_has_a_name_and_no_localities() {
        assert_eq!(
            decoded(&[]),
            ClusterLoadAssignment {
                cluster_name: "orders".into(),
                endpoints: Vec::new()
            }
        );
        assert_eq!(endpoints([].iter()), "");
    }

    #[test]
    fn a_listener_has_the_name_that_was_asked_for() {
        let listener = Listener::decode(listener("pay@@orders").value).expect("valid");
        assert_eq!(listener.name, "pay@@orders");
        let manager = listener
            .api_listener
            .and_then(|api| api.api_listener)
            .expect("set");
        let manager = HttpConnectionManager::decode(manager.value).expect("valid");
        assert!(
            format!("{manager:?}").contains("public~pay~orders"),
            "{manager:?}"
        );
    }
}
