//! `GET /roster/v1/clients`: finds clients of all nodes, and says what they subscribe to.

use std::sync::Arc;

use axum::{Json, http::StatusCode};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::task::spawn_blocking;

use crate::{
    api::http::{Api, ApiError, bad_request, context::Context},
    engine::{
        acl::Visibility,
        registry::{Client, ClientDetail},
    },
    model::{Attributes, ServiceKey},
};

/// The most clients that a node finds, and that a response has.
const MOST: usize = 50;
/// The most services that are named for each client.
const NAMED: usize = 20;

/// Which clients to find.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClientQuery {
    /// Words. Each is the beginning of the IP address of the client, or a part of the name of its application.
    pub(crate) text: String,
    /// The whole IP address. Empty for all.
    pub(crate) ip: String,
    /// Finds only clients of these services.
    pub(crate) visibility: Visibility,
}

/// A client that subscribes to services.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct FoundClient {
    /// Its id, which contains its address.
    pub(crate) client: String,
    /// The SDK with its version.
    pub(crate) agent: String,
    /// The application. May be empty.
    pub(crate) app: String,
    /// [`NAMED`] of the services at most.
    pub(crate) services: Vec<ServiceKey>,
    /// How many services there are.
    pub(crate) count: usize,
}

impl ClientQuery {
    fn matches(&self, client: &Client, attributes: &Attributes) -> bool {
        let (ip, app) = (client.id.host_port().0, attributes.app.to_lowercase());
        let is_there = self.ip.is_empty() || ip == self.ip;
        is_there && self.text.to_lowercase().split_whitespace().all(|word| ip.starts_with(word) || app.contains(word))
    }
}

/// `GET /roster/v1/clients?text=&ip=`: finds clients by the beginning of their IP address, or by their application. Nodes that do
/// not answer are named.
pub(crate) async fn find(context: &Context) -> Result<Json<Value>, ApiError> {
    let Context { api, params, .. } = context;
    let (text, ip) = (params.text("text").to_owned(), params.text("ip").to_owned());
    if text.trim().is_empty() && ip.is_empty() {
        return Err(bad_request("name an IP address, or a part of the name of an application"));
    }
    let query = ClientQuery { text, ip, visibility: context.principal.visibility() };
    let own = api.in_turn(&context.principal, api.find_clients(query.clone()));
    let others = api.other_nodes();
    let (own, answers) = tokio::join!(own, others.clients(&query));
    let silent = others.silent(|peer| answers.iter().any(|(node, _)| node == peer));
    let mut clients = api.merge(own?, answers);
    clients.sort_by(|a, b| (&a.entry.app, &a.entry.client).cmp(&(&b.entry.app, &b.entry.client)));
    let is_cut = clients.len() >= MOST;
    clients.truncate(MOST);
    Ok(Json(json!({"clients": clients, "cut": is_cut, "silentNodes": silent})))
}

impl Api {
    /// The clients of this node. It looks at each one that subscribes to something, and at no others.
    pub(crate) async fn find_clients(self: &Arc<Self>, query: ClientQuery) -> Result<Vec<FoundClient>, ApiError> {
        let api = self.clone();
        let found = spawn_blocking(move || {
            let (views, rules) = (api.unfiltered()?, api.authorizer.rules());
            let found = views.subscribers().filter_map(|client| {
                // Some clients name their application only when they subscribe.
                let may_match = client.attributes.app.is_empty() || query.matches(&client, &client.attributes);
                if !may_match {
                    return None;
                }
                let ClientDetail { subscribes, .. } = views.client(&client.id)?;
                let mut subscribes = subscribes.into_iter().filter(|(service, attributes)| {
                    query.matches(&client, attributes) && rules.shows(&query.visibility, service)
                });
                let (first, attributes) = subscribes.next()?;
                let mut services = vec![ServiceKey::clone(&first)];
                let mut count = 1;
                for (service, _) in subscribes {
                    if count < NAMED {
                        services.push(ServiceKey::clone(&service));
                    }
                    count += 1;
                }
                Some(FoundClient {
                    client: client.id.to_string(),
                    agent: attributes.agent.into(),
                    app: attributes.app.into(),
                    services,
                    count,
                })
            });
            Ok(found.take(MOST).collect())
        });
        found.await.map_err(|_| {
            ApiError(StatusCode::INTERNAL_SERVER_ERROR, "the search failed; see the log of this node".to_owned())
        })?
    }
}
