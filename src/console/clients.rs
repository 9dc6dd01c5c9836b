//! Clients that subscribe to services, found by their address or application.

use serde::Deserialize;

use crate::{frame::service_url, service::address_of_client};

/// The clients that were found, as the API returns it.
#[derive(Deserialize)]
pub(super) struct ClientListView {
    pub(super) clients: Vec<ClientRow>,
    pub(super) cut: bool,
}

#[derive(Deserialize)]
pub(super) struct ClientRow {
    pub(super) client: String,
    pub(super) agent: String,
    pub(super) app: String,
    pub(super) node: String,
    services: Vec<ServiceLink>,
    count: usize,
}

/// The names of a service.
#[derive(Deserialize)]
pub(super) struct ServiceLink {
    pub(super) namespace: String,
    pub(super) group: String,
    pub(super) name: String,
}

impl ServiceLink {
    /// The URL of the service's page.
    pub(super) fn href(&self) -> String {
        service_url(&self.namespace, &self.group, &self.name)
    }
}

impl ClientRow {
    /// The `host:port` of the client, taken from its id.
    pub(super) fn address(&self) -> String {
        address_of_client(&self.client)
    }

    /// The name and the console URL of each listed service that the client subscribes to.
    pub(super) fn services(&self) -> impl Iterator<Item = (&str, String)> {
        self.services.iter().map(|service| (service.name.as_str(), service.href()))
    }

    /// How many more services the client subscribes to than the API has listed.
    pub(super) fn more(&self) -> usize {
        self.count.saturating_sub(self.services.len())
    }
}
