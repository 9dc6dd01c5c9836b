//! Connections and resources of xDS.

use prost::Message;
use roster_net::grpc::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use roster_wire::proto::xds::{ClusterLoadAssignment, lb_endpoint::HostIdentifier};
use tonic::transport::Channel;

use super::Node;

pub const LISTENER: &str = "type.googleapis.com/envoy.config.listener.v3.Listener";
pub const CLUSTER: &str = "type.googleapis.com/envoy.config.cluster.v3.Cluster";

pub async fn connect(node: &Node) -> AggregatedDiscoveryServiceClient<Channel> {
    AggregatedDiscoveryServiceClient::connect(format!("http://127.0.0.1:{}", node.grpc_port()))
        .await
        .expect("connects")
}

/// The ports of the endpoints in an encoded assignment.
pub fn ports(assignment: &[u8]) -> Vec<u32> {
    let assignment = ClusterLoadAssignment::decode(assignment).expect("valid");
    let endpoints = assignment
        .endpoints
        .into_iter()
        .flat_map(|locality| locality.lb_endpoints);
    let port = |endpoint: HostIdentifier| {
        let HostIdentifier::Endpoint(endpoint) = endpoint;
        let roster_wire::proto::xds::address::Address::SocketAddress(address) =
            endpoint.address?.address?;
        let roster_wire::proto::xds::socket_address::PortSpecifier::PortValue(port) =
            address.port_specifier?;
        Some(port)
    };
    endpoints
        .filter_map(|endpoint| port(endpoint.host_identifier?))
        .collect()
}
