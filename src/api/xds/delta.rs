//! The "delta" variant, which Envoy uses. A request adds and removes names, and a response has what
//! changed.

use roster_wire::proto::xds::{self, DeltaDiscoveryRequest, DeltaDiscoveryResponse};

use crate::xds::{
    client::XdsClient, resource::ResourceType, stream::XdsVariant, subscription::TooManyNamesError,
};

pub(super) struct DeltaState(pub(super) XdsClient);

impl XdsVariant for DeltaState {
    type Request = DeltaDiscoveryRequest;
    type Response = DeltaDiscoveryResponse;

    fn client(&mut self) -> &mut XdsClient {
        &mut self.0
    }

    /// Applies a delta request: its ack, the versions that a reconnecting client has, and the names
    /// that it adds and removes.
    fn handle_request(&mut self, request: DeltaDiscoveryRequest) -> Result<(), TooManyNamesError> {
        let kind = self.0.record_ack_or_nack(
            &request.type_url,
            &request.response_nonce,
            request.error_detail,
        );
        let Some(kind) = kind else { return Ok(()) };
        let subscription = self.0.subscription(kind);
        // Clients ask for endpoints by the names of their clusters, never for all of them.
        let allows_wildcard = kind != ResourceType::Endpoints;

        // A first request without names is a wildcard subscription.
        let is_first = subscription.last_nonce == 0;
        let names_nothing = request.resource_names_subscribe.is_empty()
            && request.resource_names_unsubscribe.is_empty();
        if is_first {
            let is_wildcard = names_nothing && allows_wildcard;
            subscription.is_wildcard |= is_wildcard;
            // An empty response tells the client that there is nothing else.
            subscription.needs_response = is_wildcard;

            // A client that reconnects says which versions it has already.
            for (name, version) in request.initial_resource_versions {
                let version = u64::from_str_radix(&version, 16).ok();
                subscription.resume(name.into(), version)?;
            }
        }

        for name in request.resource_names_subscribe {
            if name == "*" {
                subscription.is_wildcard = allows_wildcard;
                subscription.needs_response = true;
            } else {
                // A name that the client asks for is sent, even if it was subscribed already.
                subscription.subscribe_anew(name.into())?;
            }
        }
        for name in &request.resource_names_unsubscribe {
            subscription.remove(name);
        }

        self.0.update_watches(kind)
    }

    /// The next response that is due, with only the resources that changed.
    fn response(&mut self) -> Option<DeltaDiscoveryResponse> {
        let (kind, number, changed) = self.0.take_due_response()?;
        let resources = changed.into_iter().map(|one| xds::Resource {
            name: one.name.into(),
            version: format!("{:x}", one.version),
            resource: Some(one.content),
        });
        Some(DeltaDiscoveryResponse {
            system_version_info: number.to_string(),
            resources: resources.collect(),
            type_url: kind.type_url().to_owned(),
            nonce: number.to_string(),
            removed_resources: Vec::new(),
        })
    }
}
