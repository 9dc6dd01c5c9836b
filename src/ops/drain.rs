//! `POST /roster/v1/instances/drain`: takes an instance out of all lists, and waits until nobody uses it any more.
//!
//! Each node knows which list its subscribers have acknowledged. So the node that is asked also asks the others. Programs that
//! read lists over HTTP or DNS acknowledge nothing. They may use a list for a fixed time.

use std::{sync::Arc, time::Duration};

use axum::Json;
use compact_str::CompactString;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::{
    api::http::{Api, ApiError, bad_request, context::Context},
    auth::Authorized,
    engine::{
        node::{Input, NodeError, Reply},
        registry::address,
    },
    model::{Address, HybridTime, MetadataOperation, Millis, Proposal, ServiceKey},
    wire::peer::Regard,
};

/// The longest time that a caller can ask a drain to take.
pub const LONGEST: Duration = LONGEST_TIMEOUT.saturating_add(LONGEST_GRACE);
const LONGEST_TIMEOUT: Duration = Duration::from_secs(600);
const LONGEST_GRACE: Duration = Duration::from_secs(60);
/// The default timeout.
const USUAL: u64 = 60;
/// How long a node waits for its subscribers before it answers what is left. Shorter than the timeout between nodes.
const ROUND: Duration = Duration::from_secs(1);
/// The default grace period: how long the drain goes on after the last acknowledgement. A client may have chosen the instance just
/// before, and its call must still arrive.
const GRACE: Duration = Duration::from_millis(200);
/// Pauses between two looks at the subscribers.
const PAUSES: [Duration; 2] = [Duration::from_millis(5), Duration::from_millis(200)];
/// Clients of a node that hangs have found another one after so many milliseconds of silence. Java and Go need the longest: three
/// checks of 3 s, 5 s apart.
const MOVED: Millis = 30_000;
/// The most clients that a response names.
const NAMED: usize = 100;

/// An instance that is being drained.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Drain {
    pub(crate) service: Authorized<ServiceKey>,
    pub(crate) address: Address,
    pub(crate) at: HybridTime,
}

/// A client that has not acknowledged a list without the instance.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Waiting {
    /// Its id, which contains its address.
    pub(crate) client: String,
    pub(crate) agent: String,
    pub(crate) app: String,
    /// For how many milliseconds.
    pub(crate) millis: Millis,
}

/// Who may still use the instance, as far as one node knows.
#[derive(Clone, Debug, Default)]
pub(crate) struct Left {
    /// Whether the node knows of the drain, and of no later registration.
    pub(crate) known: bool,
    /// Some of the clients, and how many there are.
    pub(crate) waiting: Vec<Waiting>,
    pub(crate) count: usize,
    /// Milliseconds until all have read again who read a list over HTTP or DNS.
    pub(crate) readers: Millis,
}

impl Left {
    fn is_nothing(&self) -> bool {
        self.known && self.count == 0 && self.readers == 0
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Asked {
    ip: CompactString,
    port: u16,
    /// In seconds.
    #[serde(default = "usual")]
    timeout: u64,
    grace_millis: Option<Millis>,
    /// Shows a drained instance again.
    #[serde(default)]
    undo: bool,
}

fn usual() -> u64 {
    USUAL
}

/// The result of a drain.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Drained {
    /// Whether nobody uses the instance any more.
    drained: bool,
    /// Instances with this address. There may be one in each cluster of the service.
    instances: usize,
    /// How long it took.
    millis: u64,
    waiting: Vec<OnNode>,
    waiting_count: usize,
    /// Milliseconds until programs have read again that read lists over HTTP or DNS.
    readers_millis: Millis,
    /// Nodes that do not answer, or do not hide the instance yet. Their subscribers may use the instance.
    silent_nodes: Vec<CompactString>,
    /// Nodes that were down for a while. Their clients get new lists from other nodes.
    down_nodes: Vec<CompactString>,
}

#[derive(Debug, Serialize)]
struct OnNode {
    node: CompactString,
    #[serde(flatten)]
    waiting: Waiting,
}

/// Drains an instance, or shows it again.
pub(crate) async fn drain(context: &Context) -> Result<Json<Value>, ApiError> {
    let Context { api, .. } = context;
    let asked: Asked = context.body()?;
    let service = context.service()?;
    let timeout = Duration::from_secs(asked.timeout);
    if timeout > LONGEST_TIMEOUT {
        return Err(bad_request(format!("timeout must be at most {} seconds", LONGEST_TIMEOUT.as_secs())));
    }
    let grace = asked.grace_millis.map_or(GRACE, Duration::from_millis);
    if grace > LONGEST_GRACE {
        return Err(bad_request(format!("the grace period must be at most {} seconds", LONGEST_GRACE.as_secs())));
    }
    let (since, all) = (Instant::now(), api.addresses_at(&service, &asked.ip, asked.port)?);
    if asked.undo {
        for (address, _) in &all {
            api.hide(context, &service, address, None).await?;
        }
        return Ok(Json(json!({"drained": false, "instances": all.len()})));
    }
    let mut drains = Vec::new();
    for (address, published) in all {
        drains.push(api.begin_drain(context, &service, address, published).await?);
    }
    let mut result = api.wait_for_all(context, &mut drains, since + timeout).await?;
    // A registration during the grace period begins a new drain, which needs its own grace period.
    let mut before = Vec::new();
    while result.drained && drains != before {
        before.clone_from(&drains);
        tokio::time::sleep(grace).await;
        result = api.wait_for_all(context, &mut drains, since + timeout).await?;
    }
    let result = Drained { instances: drains.len(), millis: since.elapsed().as_millis() as u64, ..result };
    Ok(Json(serde_json::to_value(&result).map_err(bad_request)?))
}

impl Api {
    /// The instances with this IP and port that lists show, and when each was published.
    fn addresses_at(
        &self,
        service: &Authorized<ServiceKey>,
        ip: &str,
        port: u16,
    ) -> Result<Vec<(Address, HybridTime)>, NodeError> {
        let Some((_, view)) = self.service(service)? else { return Ok(Vec::new()) };
        let published = view.publications.values().flat_map(|publisher| {
            let at = publisher.publication.published;
            publisher.instances().iter().map(move |instance| (instance, at))
        });
        let mut all: Vec<(Address, HybridTime)> = published
            .filter(|(instance, _)| instance.ip == ip && instance.port == port)
            .map(|(instance, at)| (address(instance), at))
            .collect();
        // The newest of each address comes first.
        all.sort_by(|a, b| b.cmp(a));
        all.dedup_by(|a, b| a.0 == b.0);
        Ok(all)
    }

    async fn hide(
        &self,
        context: &Context,
        service: &Authorized<ServiceKey>,
        address: &Address,
        at: Option<HybridTime>,
    ) -> Result<(), ApiError> {
        let operation = MetadataOperation::Drain { service: ServiceKey::clone(service), address: address.clone(), at };
        context.propose(Proposal::Metadata(operation)).await?;
        Ok(())
    }

    async fn begin_drain(
        &self,
        context: &Context,
        service: &Authorized<ServiceKey>,
        address: Address,
        published: HybridTime,
    ) -> Result<Drain, ApiError> {
        let known = self.service(service)?.and_then(|(_, view)| view.drained(&address));
        if let Some(known) = known.filter(|known| known.at >= published) {
            // It is hidden already. Another time would begin the wait for readers again.
            return Ok(Drain { service: service.clone(), address, at: known.at });
        }
        // The instance may come from a node whose clock is ahead.
        let now = HybridTime::at(self.connections.runtime().time() + 1);
        let at = now.max(published);
        self.hide(context, service, &address, Some(at)).await?;
        Ok(Drain { service: service.clone(), address, at })
    }

    /// When the instance was registered, if that was after `at`.
    fn registered_after(&self, drain: &Drain, at: HybridTime) -> Result<Option<HybridTime>, NodeError> {
        let all = self.addresses_at(&drain.service, &drain.address.ip, drain.address.port)?;
        Ok(all
            .into_iter()
            .find_map(|(address, published)| (address == drain.address && published > at).then_some(published)))
    }

    /// Waits until nobody uses any of the instances, or until `end`.
    async fn wait_for_all(&self, context: &Context, drains: &mut [Drain], end: Instant) -> Result<Drained, ApiError> {
        let mut result = Drained { drained: true, ..Drained::default() };
        for drain in drains {
            result = self.wait(context, drain, end).await?;
            if !result.drained {
                break;
            }
        }
        Ok(result)
    }

    /// Waits until nobody uses the instance any more, or until `end`. Drains it again if it is registered again.
    async fn wait(&self, context: &Context, drain: &mut Drain, end: Instant) -> Result<Drained, ApiError> {
        loop {
            let others = self.other_nodes();
            let (own, answers) = tokio::join!(self.left(drain), others.drain(drain));
            let own = (self.cluster().address.clone(), own?);
            let mut result = Drained { down_nodes: others.down(), ..Drained::default() };
            let answered = |peer: &CompactString| answers.iter().any(|(node, left)| node == peer && left.known);
            result.silent_nodes = others.silent(answered).into_iter().chain(self.just_down()).collect();
            // A node may have gone down while it was asked.
            result.silent_nodes.sort();
            result.silent_nodes.dedup();
            result.down_nodes.retain(|node| !result.silent_nodes.contains(node));
            let mut nothing = result.silent_nodes.is_empty();
            for (node, left) in std::iter::once(own).chain(answers) {
                nothing &= left.is_nothing();
                result.waiting_count += left.count;
                result.readers_millis = result.readers_millis.max(left.readers);
                let room = NAMED - result.waiting.len();
                let named = left.waiting.into_iter().take(room);
                result.waiting.extend(named.map(|waiting| OnNode { node: node.clone(), waiting }));
            }
            if nothing || Instant::now() >= end {
                return Ok(Drained { drained: nothing, ..result });
            }
            // Its client may have registered again, or this node had not heard of the last registration yet.
            if let Some(published) = self.registered_after(drain, drain.at)? {
                *drain = self.begin_drain(context, &drain.service, drain.address.clone(), published).await?;
            }
        }
    }

    /// Nodes that went down lately. Their clients may still be looking for another node.
    fn just_down(&self) -> impl Iterator<Item = CompactString> {
        let members = self.connections.runtime().members().into_iter();
        let down = members.filter(|member| member.peer.state == Regard::Down);
        down.filter(|member| member.heard.is_some_and(|ago| ago < MOVED)).map(|member| member.peer.address)
    }

    /// Who may still use the instance, as far as this node knows. Answers at once if nobody does, and otherwise after a while.
    pub(crate) async fn left(&self, drain: &Drain) -> Result<Left, NodeError> {
        let (end, [mut pause, longest]) = (Instant::now() + ROUND, PAUSES);
        loop {
            let left = self.left_now(drain)?;
            if left.is_nothing() || Instant::now() + pause >= end {
                return Ok(left);
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(longest);
        }
    }

    fn left_now(&self, drain: &Drain) -> Result<Left, NodeError> {
        let runtime = self.connections.runtime();
        let Some((service, view)) = self.service(&drain.service)? else { return Ok(Left::default()) };
        let drained = view.drained(&drain.address).filter(|drained| drained.at >= drain.at);
        let Some(drained) = drained else { return Ok(Left::default()) };
        // Then lists have the instance again, and acknowledgements prove nothing.
        if self.registered_after(drain, drained.at)?.is_some() {
            return Ok(Left::default());
        }
        let now = runtime.clock().tick();
        let mut left = Left { known: true, readers: drained.read_until.since(now), ..Left::default() };
        let discovering = self.connections.discovery_readers().unaware(&service.key, drained.before);
        left.count = discovering.len();
        let of_xds =
            |client: Arc<str>| Waiting { client: client.to_string(), agent: "xDS".into(), ..Waiting::default() };
        left.waiting.extend(discovering.into_iter().take(NAMED).map(of_xds));
        let mut after = None;
        loop {
            let asked = Input::Unaware { service: ServiceKey::clone(&drain.service), before: drained.before, after };
            let Reply::Unaware(some, next) = runtime.handle(asked)? else {
                unreachable!("the answer to this question")
            };
            left.count += some.len();
            let named = some.into_iter().take(NAMED - left.waiting.len()).map(|(subscription, since)| Waiting {
                client: subscription.client.id.to_string(),
                agent: subscription.attributes().agent.to_string(),
                app: subscription.attributes().app.to_string(),
                millis: since.map_or(0, |since| now.since(since)),
            });
            left.waiting.extend(named);
            after = next;
            if after.is_none() {
                return Ok(left);
            }
        }
    }
}
