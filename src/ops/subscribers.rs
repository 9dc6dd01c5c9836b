//! `GET /roster/v1/services/subscribers`: who subscribes to a service on all nodes, and who has its newest list.

use axum::Json;
use compact_str::CompactString;
use serde::Serialize;
use serde_json::{Value, json};

use crate::{
    api::http::{Api, ApiError, context::Context},
    auth::Authorized,
    engine::{
        node::{Input, NodeError, Reply},
        registry::Subscription,
    },
    model::{ClientId, HybridTime, Millis, ServiceKey},
};

/// The most subscribers that each node names.
const NAMED: usize = 200;

/// A client that subscribes to a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct ServiceReader {
    /// Its id, which contains its address.
    pub(crate) client: String,
    /// The SDK with its version.
    pub(crate) agent: String,
    /// The application. May be empty.
    pub(crate) app: String,
    /// The clusters that it wants. Empty for all.
    pub(crate) clusters: String,
    /// For how many milliseconds it lacks the newest list. None if it has it, or polls.
    pub(crate) late: Option<Millis>,
}

/// The subscribers of a service at one node.
#[derive(Clone, Debug, Default)]
pub(crate) struct ServiceReaders {
    /// [`NAMED`] of them at most, those without the newest list first.
    pub(crate) named: Vec<ServiceReader>,
    /// How many there are.
    pub(crate) count: usize,
    /// How many lack the newest list.
    pub(crate) late: usize,
}

impl ServiceReader {
    fn new(subscription: &Subscription, late: Option<Millis>) -> Self {
        let attributes = subscription.attributes();
        Self {
            client: subscription.client.id.to_string(),
            agent: attributes.agent.to_string(),
            app: attributes.app.to_string(),
            clusters: subscription.subscriber.clusters.to_string(),
            late,
        }
    }
}

#[derive(Serialize)]
struct OnNode {
    node: CompactString,
    /// Whether it asks for lists now and then, and gets pushes over UDP at most. Then nobody knows which list it has.
    polls: bool,
    #[serde(flatten)]
    reader: ServiceReader,
}

/// The answer for `?service=&group=&namespace=`. Nodes that do not answer are named.
pub(crate) async fn list(context: &Context) -> Result<Json<Value>, ApiError> {
    let Context { api, .. } = context;
    let service = context.service()?;
    let others = api.other_nodes();
    let own = (api.cluster().address.clone(), api.readers_of(&service)?);
    let answers = others.readers(&service).await;
    let answered = |peer: &CompactString| answers.iter().any(|(node, _)| node == peer);
    let silent = others.silent(answered);
    let (mut count, mut late, mut subscribers) = (0, 0, Vec::new());
    for (node, readers) in std::iter::once(own).chain(answers) {
        count += readers.count;
        late += readers.late;
        subscribers.extend(readers.named.into_iter().map(|reader| {
            let polls = ClientId::from(reader.client.as_str()).is_address();
            OnNode { node: node.clone(), polls, reader }
        }));
    }
    subscribers.sort_by(|a, b| (b.reader.late, &a.reader.client).cmp(&(a.reader.late, &b.reader.client)));
    subscribers.truncate(NAMED);
    Ok(Json(json!({"count": count, "late": late, "subscribers": subscribers, "silentNodes": silent})))
}

impl Api {
    /// The subscribers of a service that are connected to this node.
    pub(crate) fn readers_of(&self, service: &Authorized<ServiceKey>) -> Result<ServiceReaders, NodeError> {
        let Some((_, view)) = self.service(service)? else { return Ok(ServiceReaders::default()) };
        let runtime = self.connections.runtime();
        let (now, before) = (runtime.clock().tick(), HybridTime(view.revision.0.saturating_sub(1)));
        let (mut named, mut late, mut after) = (Vec::new(), 0, None);
        loop {
            let asked = Input::Unaware { service: ServiceKey::clone(service), before, after };
            let Reply::Unaware(some, next) = runtime.handle(asked)? else {
                unreachable!("the answer to this question")
            };
            late += some.len();
            let lacking = some.iter().take(NAMED - named.len());
            named.extend(lacking.map(|(subscription, since)| {
                ServiceReader::new(subscription, Some(since.map_or(0, |since| now.since(since))))
            }));
            after = next;
            if after.is_none() {
                break;
            }
        }
        for subscription in view.subscribers.values() {
            if named.len() >= NAMED {
                break;
            }
            if !named.iter().any(|reader| reader.client == subscription.client.id.as_str()) {
                named.push(ServiceReader::new(subscription, None));
            }
        }
        Ok(ServiceReaders { named, count: view.subscribers.len(), late })
    }
}
