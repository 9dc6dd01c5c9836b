//! The "state of the world" variant, which all gRPC clients use. A request has all names of one
//! kind. A response has all listeners or clusters, but only those endpoints that changed.

use std::collections::BTreeSet;

use compact_str::CompactString;
use roster_wire::proto::{
    google::protobuf::Any,
    xds::{DiscoveryRequest, DiscoveryResponse},
};

use crate::xds::{
    client::{VersionedResource, XdsClient},
    resource::ResourceType,
    stream::XdsVariant,
    subscription::TooManyNamesError,
};

pub(super) struct SotwState {
    client: XdsClient,
    /// grpc-java goes on calling the last endpoints of a service, until its cluster is gone for one
    /// response.
    forgets_slowly: bool,
    /// Clusters to leave out of the next response.
    hidden: BTreeSet<CompactString>,
}

impl XdsVariant for SotwState {
    type Request = DiscoveryRequest;
    type Response = DiscoveryResponse;

    fn client(&mut self) -> &mut XdsClient {
        &mut self.client
    }

    /// Applies a request: its ack, and its names, which replace the subscription to that type.
    fn handle_request(&mut self, request: DiscoveryRequest) -> Result<(), TooManyNamesError> {
        self.forgets_slowly |= request
            .node
            .is_some_and(|node| node.user_agent_name == "gRPC Java");
        let kind = self.client.record_ack_or_nack(
            &request.type_url,
            &request.response_nonce,
            request.error_detail,
        );
        // Clients also ask for kinds that Roster does not have. Nobody waits for an answer.
        let Some(kind) = kind else { return Ok(()) };
        self.client.subscription(kind).set(
            kind,
            &request.response_nonce,
            request.resource_names,
        )?;
        self.client.update_watches(kind)
    }

    /// The next response that is due: the changed endpoints, or all subscribed listeners or
    /// clusters.
    fn response(&mut self) -> Option<DiscoveryResponse> {
        let (kind, number, changed) = self.client.take_due_response()?;
        let resources = if kind == ResourceType::Endpoints {
            self.hide_emptied(&changed);
            changed
                .into_iter()
                .map(|resource| resource.content)
                .collect()
        } else {
            self.all_resources(kind)
        };

        Some(DiscoveryResponse {
            nonce: number.to_string(),
            version_info: number.to_string(),
            resources,
            type_url: kind.type_url().to_owned(),
        })
    }
}

impl SotwState {
    pub(super) fn new(client: XdsClient) -> Self {
        Self {
            client,
            forgets_slowly: false,
            hidden: BTreeSet::new(),
        }
    }

    /// All subscribed listeners or clusters, because the client deletes those that a response
    /// lacks. Hidden clusters are left out once, and another response becomes due that has them
    /// again.
    fn all_resources(&mut self, kind: ResourceType) -> Vec<Any> {
        let hidden = match kind {
            ResourceType::Cluster => std::mem::take(&mut self.hidden),
            _ => BTreeSet::new(),
        };
        let subscription = self.client.subscription(kind);
        subscription.answer_all();
        subscription.needs_response = !hidden.is_empty();

        let names: Vec<CompactString> = subscription.names().cloned().collect();
        let shown = names.iter().filter(|name| !hidden.contains(*name));
        shown
            .filter_map(|name| Some(self.client.resource(kind, name)?.0))
            .collect()
    }

    /// For grpc-java only: makes a cluster response due that leaves out the services that just lost
    /// their last endpoint. Otherwise that client goes on calling the old endpoints. The response
    /// after it has these clusters again.
    fn hide_emptied(&mut self, changed: &[VersionedResource]) {
        let clusters = self.client.subscription(ResourceType::Cluster);
        let emptied = changed
            .iter()
            .filter(|one| self.forgets_slowly && one.is_emptied && clusters.has(&one.name));
        self.hidden.extend(emptied.map(|one| one.name.clone()));
        clusters.needs_response |= !self.hidden.is_empty();
    }
}
