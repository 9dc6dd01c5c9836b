//! Finds clients on all nodes by address or application, with the services that they subscribe to.

use std::sync::Arc;

use roster_auth::Principal;
use roster_engine::{
    acl::{AccessRules, Visibility},
    registry::{Client, Views},
};
use roster_model::{Attributes, ServiceKey};
use roster_wire::{peer::decode_service, proto::operator as proto};

use crate::{Gathered, Ops, OpsError, blocking::run_blocking};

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
        let ip_matches = self.ip.is_empty() || ip == self.ip;
        ip_matches
            && self
                .text
                .to_lowercase()
                .split_whitespace()
                .all(|word| ip.starts_with(word) || app.contains(word))
    }

    /// Describes a client with those of its subscriptions that match and that the caller may see.
    /// `None` if it has no such subscription.
    fn match_client(
        &self,
        client: &Client,
        views: &Views,
        rules: &AccessRules,
    ) -> Option<ClientMatch> {
        // A client that has named its application can be ruled out at once. Others name it only
        // when they subscribe, so each subscription is matched below.
        let has_app = !client.attributes().app.is_empty();
        if has_app && !self.matches(client, client.attributes()) {
            return None;
        }

        let mut client_match = None;
        for (service, attributes) in views.client(&client.id)?.subscribes {
            if !self.matches(client, &attributes) || !rules.shows(&self.visibility, &*service) {
                continue;
            }

            let entry = client_match.get_or_insert_with(|| ClientMatch {
                client: client.id.to_string(),
                agent: attributes.agent.into(),
                app: attributes.app.into(),
                ..ClientMatch::default()
            });
            entry.count += 1;
            if entry.services.len() < MAX_SERVICES {
                entry.services.push(ServiceKey::clone(&service));
            }
        }
        client_match
    }

    /// The request that asks another node for its clients. `None` if the caller may see nothing.
    fn to_request(&self) -> Option<proto::ClientsRequest> {
        let mut request = proto::ClientsRequest {
            text: self.text.clone(),
            ip: self.ip.clone(),
            ..Default::default()
        };
        match &self.visibility {
            Visibility::Nothing => return None,
            Visibility::Everything => {}
            Visibility::User(user) => {
                request.user = Some(user.to_string());
                request.external_roles = user
                    .external_roles()
                    .into_iter()
                    .map(String::from)
                    .collect();
            }
        }
        Some(request)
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
            text,
            ip,
            visibility: principal.visibility(),
        };

        let others = self.other_nodes();
        let local = async {
            // A scan of all clients is costly, so callers are scheduled fairly.
            let _permit = self.scan_queue.acquire(principal.quota_key()).await;
            self.local_clients(query.clone()).await
        };
        let remote = async {
            match query.to_request() {
                Some(request) => others.gather_with(request, decode_clients).await,
                // The principal may see nothing, so there is no need to ask the other nodes.
                None => Vec::new(),
            }
        };
        let (own, responses) = tokio::join!(local, remote);

        let mut clients = others.merge(own?, responses);
        clients
            .entries
            .sort_by(|(_, a), (_, b)| (&a.app, &a.client).cmp(&(&b.app, &b.client)));
        clients.entries.truncate(MAX_CLIENTS);
        Ok(clients)
    }

    /// Finds the clients of this node that match the query. Scans all subscribers, so it runs on a
    /// blocking thread. Clients without a subscription are never found.
    pub(super) async fn local_clients(
        self: &Arc<Self>,
        query: ClientQuery,
    ) -> Result<Vec<ClientMatch>, OpsError> {
        let ops = self.clone();
        let scan = run_blocking(move || {
            let views = ops.unfiltered_views()?;
            let rules = ops.authorizer.rules();
            let matches = views
                .subscribers()
                .filter_map(|client| query.match_client(&client, views, &rules));
            Ok(matches.take(MAX_CLIENTS).collect())
        });
        scan.await.map_err(|_| OpsError::Search)?
    }
}

/// Decodes the clients that another node found. Invalid service names are left out.
fn decode_clients(response: proto::ClientsAnswer) -> Option<Vec<ClientMatch>> {
    let mut clients = Vec::new();
    for message in response.clients {
        let services = message
            .services
            .iter()
            .filter_map(|service| decode_service(Some(service)).ok())
            .collect();
        clients.push(ClientMatch {
            client: message.client,
            agent: message.agent,
            app: message.app,
            services,
            count: message.count as usize,
        });
    }
    Some(clients)
}
