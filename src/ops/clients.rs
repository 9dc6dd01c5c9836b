//! Finds clients on all nodes by address or application, with the services that they subscribe to.

use std::sync::Arc;

use roster_auth::Principal;
use roster_engine::{
    acl::Visibility,
    registry::{Client, ClientDetail},
};
use roster_model::{Attributes, ServiceKey};
use roster_wire::{peer::decode_service, proto::operator as proto};
use tokio::task::spawn_blocking;

use crate::{Gathered, Ops, OpsError};

/// The most clients that a node finds, and that a response has.
pub const MAX_CLIENTS: usize = 50;
/// The most services that are named for each client.
const MAX_SERVICES: usize = 20;

/// Which clients to find.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ClientQuery {
    /// Words. Each is the beginning of the IP address of the client, or a part of the name of its application.
    pub(super) text: String,
    /// The whole IP address. Empty for all.
    pub(super) ip: String,
    /// Finds only clients of these services.
    pub(super) visibility: Visibility,
}

/// A client that subscribes to services.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientMatch {
    /// Its id, which contains its address.
    pub client: String,
    /// The SDK with its version.
    pub agent: String,
    /// The application. May be empty.
    pub app: String,
    /// `MAX_SERVICES` of the services at most.
    pub services: Vec<ServiceKey>,
    /// How many services there are.
    pub count: usize,
}

impl ClientQuery {
    fn matches(&self, client: &Client, attributes: &Attributes) -> bool {
        let (ip, app) = (client.id.host_port().0, attributes.app.to_lowercase());
        let is_there = self.ip.is_empty() || ip == self.ip;
        is_there && self.text.to_lowercase().split_whitespace().all(|word| ip.starts_with(word) || app.contains(word))
    }
}

impl Ops {
    /// The clients of all nodes, sorted by application. `ClientQuery` describes `text` and `ip`.
    pub async fn find_clients(
        self: &Arc<Self>,
        principal: &Principal,
        text: String,
        ip: String,
    ) -> Result<Gathered<ClientMatch>, OpsError> {
        let query = ClientQuery { text: text.clone(), ip: ip.clone(), visibility: principal.visibility() };
        let others = self.other_nodes();
        let local = async {
            let _turn = self.scans.turn(principal.party()).await;
            self.local_clients(query.clone()).await
        };
        let remote = async {
            let user = match &query.visibility {
                Visibility::Nothing => return Vec::new(),
                Visibility::User(user) => Some(user.to_string()),
                Visibility::Everything => None,
            };
            let request = proto::ClientsRequest { text, ip, user };
            others.gather(request, |mut node, request| async move { node.clients(request).await }, decode).await
        };
        let (own, responses) = tokio::join!(local, remote);
        let mut all = others.merge(own?, responses);
        all.entries.sort_by(|(_, a), (_, b)| (&a.app, &a.client).cmp(&(&b.app, &b.client)));
        all.entries.truncate(MAX_CLIENTS);
        Ok(all)
    }

    /// The clients of this node. It looks at each one that subscribes to something, and at no others.
    pub(super) async fn local_clients(self: &Arc<Self>, query: ClientQuery) -> Result<Vec<ClientMatch>, OpsError> {
        let ops = self.clone();
        let found = spawn_blocking(move || {
            let (views, rules) = (ops.unfiltered()?, ops.authorizer.rules());
            let found = views.subscribers().filter_map(|client| {
                // Some clients name their application only when they subscribe.
                let may_match = client.attributes().app.is_empty() || query.matches(&client, client.attributes());
                if !may_match {
                    return None;
                }
                let ClientDetail { subscribes, .. } = views.client(&client.id)?;
                let mut subscribes = subscribes.into_iter().filter(|(service, attributes)| {
                    query.matches(&client, attributes) && rules.shows(&query.visibility, &**service)
                });
                let (first, attributes) = subscribes.next()?;
                let mut services = vec![ServiceKey::clone(&first)];
                let mut count = 1;
                for (service, _) in subscribes {
                    if count < MAX_SERVICES {
                        services.push(ServiceKey::clone(&service));
                    }
                    count += 1;
                }
                Some(ClientMatch {
                    client: client.id.to_string(),
                    agent: attributes.agent.into(),
                    app: attributes.app.into(),
                    services,
                    count,
                })
            });
            Ok(found.take(MAX_CLIENTS).collect())
        });
        found.await.map_err(|_| OpsError::Search)?
    }
}

fn decode(response: proto::ClientsAnswer) -> Option<Vec<ClientMatch>> {
    let client = |proto::FoundClient { client, agent, app, services, count }| {
        let services = services.iter().filter_map(|service| decode_service(Some(service)).ok()).collect();
        ClientMatch { client, agent, app, services, count: count as usize }
    };
    Some(response.clients.into_iter().map(client).collect())
}
