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

/// Limit for the clients that each node finds, and for the merged result.
pub const MAX_CLIENTS: usize = 50;
/// The most services that are named for each client.
const MAX_SERVICES: usize = 20;

/// Which clients to find.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ClientQuery {
    /// Words. Each is the beginning of the IP address of the client, or a part of the name of its
    /// application.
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
    /// The services that the client subscribes to, cut to `MAX_SERVICES`.
    pub services: Vec<ServiceKey>,
    /// The number of subscribed services before the cut.
    pub count: usize,
}

impl ClientQuery {
    /// Whether the client has the wanted IP, and each word of `text` matches its IP or its
    /// application.
    fn matches(&self, client: &Client, attributes: &Attributes) -> bool {
        let ip = client.id.host_port().0;
        let app = attributes.app.to_lowercase();
        let is_there = self.ip.is_empty() || ip == self.ip;
        is_there
            && self
                .text
                .to_lowercase()
                .split_whitespace()
                .all(|word| ip.starts_with(word) || app.contains(word))
    }
}

impl Ops {
    /// Searches all nodes for clients that subscribe to a service that the principal may read.
    /// Returns at most [`MAX_CLIENTS`], sorted by application. `ClientQuery` describes `text` and
    /// `ip`.
    pub async fn find_clients(
        self: &Arc<Self>,
        principal: &Principal,
        text: String,
        ip: String,
    ) -> Result<Gathered<ClientMatch>, OpsError> {
        let query = ClientQuery {
            text: text.clone(),
            ip: ip.clone(),
            visibility: principal.visibility(),
        };
        let others = self.other_nodes();
        let local = async {
            let _turn = self.scans.turn(principal.party()).await;
            self.local_clients(query.clone()).await
        };
        let remote = async {
            let user = match &query.visibility {
                Visibility::Nothing => return Vec::new(),
                Visibility::User(user) => Some(user),
                Visibility::Everything => None,
            };
            let external_roles = user
                .iter()
                .flat_map(|user| user.external_roles())
                .map(String::from)
                .collect();
            let request = proto::ClientsRequest {
                text,
                ip,
                user: user.map(ToString::to_string),
                external_roles,
            };
            others
                .gather(
                    request,
                    |mut node, request| async move { node.clients(request).await },
                    decode,
                )
                .await
        };
        let (own, responses) = tokio::join!(local, remote);
        let mut all = others.merge(own?, responses);
        all.entries
            .sort_by(|(_, a), (_, b)| (&a.app, &a.client).cmp(&(&b.app, &b.client)));
        all.entries.truncate(MAX_CLIENTS);
        Ok(all)
    }

    /// Finds the clients of this node that match the query. Scans all subscribers, so it runs on a
    /// blocking thread. Clients without a subscription are never found.
    pub(super) async fn local_clients(
        self: &Arc<Self>,
        query: ClientQuery,
    ) -> Result<Vec<ClientMatch>, OpsError> {
        let ops = self.clone();
        let found = spawn_blocking(move || {
            let views = ops.unfiltered()?;
            let rules = ops.authorizer.rules();
            let found = views.subscribers().filter_map(|client| {
                // Some clients name their application only when they subscribe.
                let may_match = client.attributes().app.is_empty()
                    || query.matches(&client, client.attributes());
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

/// Decodes the clients that another node found. Invalid service names are left out.
fn decode(response: proto::ClientsAnswer) -> Option<Vec<ClientMatch>> {
    let client = |proto::FoundClient {
                      client,
                      agent,
                      app,
                      services,
                      count,
                  }| {
        let services = services
            .iter()
            .filter_map(|service| decode_service(Some(service)).ok())
            .collect();
        ClientMatch {
            client,
            agent,
            app,
            services,
            count: count as usize,
        }
    };
    Some(response.clients.into_iter().map(client).collect())
}
