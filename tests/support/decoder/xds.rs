//! Checks for any bytes that a client may send as a request for xDS. The property test and the fuzz
//! target share them.

use prost::Message;
use roster_api::xds::{ResourceType, XdsSubscription, assignment, cluster, listener};
use roster_wire::proto::xds::{Cluster, ClusterLoadAssignment, DiscoveryRequest, Listener};

use super::check::Outcome;

/// A request for each kind of resource.
pub fn samples() -> Vec<Vec<u8>> {
    let request = |kind: ResourceType| DiscoveryRequest {
        type_url: kind.type_url().into(),
        resource_names: vec!["orders".into(), "dev~pay~orders".into()],
        ..DiscoveryRequest::default()
    };
    ResourceType::ALL
        .map(|kind| request(kind).encode_to_vec())
        .into()
}

/// Handles `bytes` as the first request of a stream. Each name gets a resource with exactly that
/// name.
pub fn request(bytes: &[u8]) -> Outcome {
    let Ok(request) = DiscoveryRequest::decode(bytes) else {
        return Outcome::Unknown;
    };
    let Some(kind) = ResourceType::of(&request.type_url) else {
        return Outcome::Unknown;
    };
    let mut asked = XdsSubscription::default();
    if asked
        .set(
            kind,
            &request.response_nonce,
            request.resource_names.clone(),
        )
        .is_err()
    {
        return Outcome::Rejected;
    }
    while let Some((name, known)) = asked.take_due() {
        assert!(
            known.is_none() && request.resource_names.iter().any(|wanted| *wanted == name),
            "{name:?}"
        );
        let shown = match kind {
            ResourceType::Listener => {
                Listener::decode(listener(&name).value).map(|resource| resource.name)
            }
            ResourceType::Cluster => {
                Cluster::decode(cluster(&name).value).map(|resource| resource.name)
            }
            ResourceType::Endpoints => {
                ClusterLoadAssignment::decode(assignment(&name, &Default::default()).value)
                    .map(|resource| resource.cluster_name)
            }
        };
        assert_eq!(shown.expect("valid"), name);
    }
    Outcome::Accepted
}
