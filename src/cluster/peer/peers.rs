//! The list of the other members, and the streams to them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use compact_str::CompactString;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use roster_engine::node::{Input, Write};
use roster_model::{Incarnation, NodeId, Suffrage};
use roster_net::channel::Connector;
use roster_net::grpc::peer_client::PeerClient;
use roster_runtime::{LogLimit, propagate_panic};
use roster_wire::{peer::Message, proto::peer::AuthorizeRequest};
use thiserror::Error;
use tokio::{
    sync::{Notify, watch},
    task::{AbortHandle, JoinSet},
    time::timeout,
};
use tonic::{Code, Request, transport::Endpoint};
use tower::BoxError;
use tracing::Instrument;

use crate::peer::{
    Core, ForwardError, ForwardedReply, HandshakeError, MESSAGE_BYTES, PeerSettings,
    calls::{PeerConnector, connect, tcp},
    forward::{decode_answer, encode_write},
    handshake::{NodeCredentials, RemoteNode},
    link::{LinkError, PeerChannelClient, PeerLink, check_destination, endpoint, feed_node},
    metrics::PeerMetrics,
    outgoing::DropReason,
    resolver::Resolver,
};

/// The address of a member has the wrong form.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "{0:?} is not the address of a member: it must be host:port, and the cluster port above that \
     port must exist"
)]
pub struct AddressError(pub String);

/// The other members and the streams to them.
pub struct Peers {
    pub(super) core: Arc<dyn Core>,
    pub(super) metrics: PeerMetrics,
    pub(super) credentials: Arc<NodeCredentials>,
    /// One link for each member. A removed link has no stream, so an old copy of this list does no
    /// harm.
    links: watch::Sender<PeerLinks>,
    /// Held while the members change, so that the node and the links see the changes in the same
    /// order.
    changing: Mutex<()>,
    offset: u16,
    request_timeout: Duration,
    pub(super) resolver: Resolver,
    /// Notified when a connection to a member has ended or cannot be opened. Raft then checks
    /// whether its leader has died.
    pub(crate) connection_failed: Notify,
    /// Why other nodes were rejected.
    pub(super) rejections: LogLimit,
    /// Overrides of where nodes are dialled: by id, and by main address.
    by_id: BTreeMap<NodeId, Endpoint>,
    by_address: BTreeMap<String, Endpoint>,
}

type PeerLinks = Arc<[Arc<PeerLink>]>;

impl Peers {
    /// Creates links to the members in the settings. Does not connect yet.
    pub fn new(core: Arc<dyn Core>, settings: &PeerSettings) -> Result<Arc<Self>, AddressError> {
        // A route names its node either by id or by main address. An id also lands in `by_address`,
        // where it matches no address.
        let mut by_id = BTreeMap::new();
        let mut by_address = BTreeMap::new();
        for (node, target) in &settings.routes {
            let endpoint = parse_endpoint(target)?;
            if let Ok(id) = node.parse() {
                by_id.insert(id, endpoint.clone());
            }
            by_address.insert(node.clone(), endpoint);
        }

        let peers = Self {
            credentials: Arc::new(NodeCredentials::new(settings, &core.cluster())),
            metrics: PeerMetrics::new(core.meter()),
            offset: settings.offset,
            request_timeout: settings.request_timeout,
            resolver: Resolver::default(),
            connection_failed: Notify::new(),
            links: watch::Sender::new(PeerLinks::default()),
            changing: Mutex::default(),
            rejections: LogLimit::default(),
            by_id,
            by_address,
            core,
        };
        let links = peers.links_to(settings.members.iter())?;
        peers.links.send_replace(links);
        Ok(Arc::new(peers))
    }

    /// Replaces the list of the other members. Tells the node, connects to new members and
    /// disconnects removed ones. The entry of this node only tells it whether it votes. If an
    /// address is illegal, nothing changes.
    pub fn set_members(
        &self,
        members: BTreeMap<CompactString, Suffrage>,
    ) -> Result<(), AddressError> {
        let _changing = self.changing.lock();
        let links = self.links_to(members.keys())?;
        self.resolver.retain(|host| {
            let mut endpoints = links.iter().map(|link| link.endpoint.uri());
            endpoints.any(|endpoint| endpoint.host() == Some(host))
        });

        // The node first: it ignores links to nodes that it does not know.
        feed_node(&*self.core, Input::Membership { members });
        self.links.send_if_modified(|before| {
            let is_other = !before
                .iter()
                .map(Arc::as_ptr)
                .eq(links.iter().map(Arc::as_ptr));
            *before = links;
            is_other
        });
        Ok(())
    }

    /// Builds the list of links for these addresses, without this node and without duplicates.
    /// Reuses existing links, and neither connects nor stores the list. Fails for an illegal
    /// address.
    fn links_to<'a>(
        &self,
        members: impl Iterator<Item = &'a CompactString>,
    ) -> Result<PeerLinks, AddressError> {
        let own = self.core.cluster().address.clone();
        let others: BTreeSet<&CompactString> = members.filter(|address| **address != own).collect();
        let before = self.links();
        let link = |address: &CompactString| {
            let known = before.iter().find(|link| link.address == *address);
            Ok(match known {
                Some(link) => link.clone(),
                None => {
                    let endpoint = self.endpoint_of(address)?;
                    let metrics = self.metrics.clone();
                    Arc::new(PeerLink::new(address.clone(), endpoint, metrics))
                }
            })
        };
        others.into_iter().map(link).collect()
    }

    /// Where to dial the member with this main address: the route configured for that address, or
    /// else its cluster port. Unlike [`Self::endpoint`], it ignores routes by node id.
    pub(super) fn endpoint_of(&self, address: &str) -> Result<Endpoint, AddressError> {
        let above = cluster_port(address, self.offset)?;
        self.by_address
            .get(address)
            .cloned()
            .map_or_else(|| parse_endpoint(&above), Ok)
    }

    /// Where to dial the node with this main address: the route configured for the id of the node
    /// last seen there, or else the route for the address, or else its cluster port. The id comes
    /// first, because the node may have moved.
    pub(super) fn endpoint(&self, address: &str) -> Result<Endpoint, AddressError> {
        let routed = self
            .known_at(address)
            .and_then(|node| self.by_id.get(&node).cloned());
        routed.map_or_else(|| self.endpoint_of(address), Ok)
    }

    /// Id of the node that last answered at a member's address.
    pub(super) fn known_at(&self, address: &str) -> Option<NodeId> {
        let links = self.links();
        links
            .iter()
            .find(|link| link.address == address)?
            .known()
            .map(|known| known.node)
    }

    /// A cheap copy of the current list of links, one for each other member, whether it is
    /// connected or not.
    fn links(&self) -> PeerLinks {
        self.links.borrow().clone()
    }

    /// The members whose last handshake with this node was rejected by either side, for
    /// `roster doctor`. Each has its main address and the reason, worded to follow the address in a
    /// sentence, such as "rejects this node: ...".
    pub fn failed_handshakes(&self) -> Vec<(CompactString, String)> {
        self.links()
            .iter()
            .filter_map(|link| Some((link.address.clone(), link.rejection.lock().clone()?)))
            .collect()
    }

    /// Notes at which addresses a node of another Raft group answers. No member runs there, so a
    /// starting node does not wait for one, and streams from there end.
    pub(crate) fn set_foreign(&self, addresses: &[CompactString]) {
        self.links.send_if_modified(|links| {
            let mut has_changed = false;
            for link in links.iter() {
                let is_foreign = addresses.contains(&link.address);
                has_changed |= link.is_foreign.swap(is_foreign, Relaxed) != is_foreign;
            }
            has_changed
        });
    }

    /// Returns a receiver that is notified whenever the list of members changes.
    pub(super) fn changes(&self) -> watch::Receiver<PeerLinks> {
        self.links.subscribe()
    }

    /// Connects to all members and reconnects when a stream ends. Follows changes of the members.
    /// Never returns.
    pub fn dial(self: Arc<Self>) -> BoxFuture<'static, ()> {
        let connector = tcp(&self.resolver);
        self.dial_over(connector)
    }

    /// Like [`Self::dial`], with a `connector` that the simulation replaces.
    pub(crate) fn dial_over(
        self: Arc<Self>,
        connector: impl PeerConnector,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut changes = self.links.subscribe();
            let mut tasks = JoinSet::new();
            let mut running = Vec::new();
            loop {
                let links = changes.borrow_and_update().clone();
                stop_removed_links(&links, &mut running, &mut tasks).await;

                for link in links.iter() {
                    if !running.iter().any(|task| Arc::ptr_eq(&task.link, link)) {
                        let handle =
                            tasks.spawn(self.clone().run_link(link.clone(), connector.clone()));
                        running.push(LinkTask {
                            link: link.clone(),
                            handle,
                        });
                    }
                }

                tokio::select! {
                    changed = changes.changed() => {
                        // This fails only without a sender, and `self` holds it.
                        let Ok(()) = changed else { return };
                    }
                    Some(ended) = tasks.join_next() => propagate_panic(ended),
                }
            }
        })
    }

    /// Keeps the stream of one link open. Never returns.
    async fn run_link(self: Arc<Self>, link: Arc<PeerLink>, connector: impl PeerConnector) {
        let span = tracing::debug_span!("link", peer = %link.address);
        link.run(&*self.core, &self.connection_failed, || {
            self.open(&link, connector.clone())
        })
        .instrument(span)
        .await;
    }

    /// Queues a message for a node, or drops it if that is not possible. The node repeats important
    /// messages. Never blocks.
    pub fn deliver(&self, to: NodeId, message: Message) {
        let kind = message.kind();
        let is_sync = matches!(message, Message::Sync { .. });

        // The first link with an open stream to the node takes the message. The `Option` lets the
        // closure move it out, without a clone.
        let mut message = Some(message);
        let offered = self.links().iter().find_map(|link| {
            link.with_queue(to, |queue| {
                let message = message.take().expect("the search ends at this link");
                queue.offer(message)
            })
        });

        let reason = match offered {
            Some(Ok(())) => return,
            Some(Err(DropReason::Full)) => "full",
            Some(Err(DropReason::Ended)) | None => "not-connected",
        };

        // Only `Sync`, which replicates publications, is logged at the level `debug`. Heartbeats
        // to a member that is down would flood that level.
        if is_sync {
            tracing::debug!(peer = %to, kind, reason, "dropped a message to a member");
        } else {
            tracing::trace!(peer = %to, kind, reason, "dropped a message to a member");
        }
        self.metrics.count_dropped(reason);
    }

    /// How long to wait for another node to answer a forwarded write or a query.
    pub fn request_timeout(&self) -> Duration {
        self.request_timeout
    }

    /// Forwards a write to `to`, the node that is responsible for the client, and waits up to
    /// `deadline`, without retrying. If that node's registry rejects the write, the rejection is
    /// inside the `Ok`. [`ForwardError`] tells whether an unanswered write may have happened.
    pub fn forward<'a>(
        &'a self,
        to: NodeId,
        write: &'a Write,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<ForwardedReply, ForwardError>> {
        // Boxed, so that only this crate compiles the gRPC client.
        Box::pin(async move {
            let answered = self.call(to, write, deadline).await;
            let result = match &answered {
                Ok(ForwardedReply { result: Ok(_), .. }) => "ok",
                Ok(ForwardedReply { result: Err(_), .. }) => "rejected",
                Err(error) => error.name(),
            };
            self.metrics.count_forward(result);
            tracing::debug!(peer = %to, result, "forwarded a write");
            answered
        })
    }

    /// Sends a forwarded write to the node `to`, and waits up to `deadline` for the answer. The
    /// request expires earlier than that, so that it is not applied after this node has given up.
    async fn call(
        &self,
        to: NodeId,
        write: &Write,
        deadline: Duration,
    ) -> Result<ForwardedReply, ForwardError> {
        let client = self.links().iter().find_map(|link| link.client(to));
        let mut client = client.ok_or(ForwardError::NotConnected(to))?;

        // After the deadline this node does the write itself, so the other node must not apply it
        // any more. The write expires a third earlier, in case the other clock is behind.
        let now = self.core.steady_time();
        let expires = now + deadline.as_millis() as u64 * 2 / 3;
        let mut request = Request::new(encode_write(write, now..expires));
        // The other node then does not work on writes whose caller has given up.
        request.set_timeout(deadline);

        let answer = timeout(deadline, client.forward(request))
            .await
            .map_err(|_| ForwardError::TimedOut(deadline))?;
        let answer = answer.map_err(|status| match status.code() {
            // tonic reports the timeout of a request as `Cancelled`.
            Code::DeadlineExceeded | Code::Cancelled => ForwardError::TimedOut(deadline),
            _ => ForwardError::Failed(status.message().to_owned()),
        })?;
        Ok(decode_answer(answer.into_inner())?)
    }

    /// Tells the link to the member with this address or node id that the member has connected to
    /// this node. If the link has no stream, it dials at once instead of waiting for its next
    /// retry.
    pub(super) fn redial_if_down(&self, address: &str, incarnation: Incarnation) {
        for link in self
            .links()
            .iter()
            .filter(|link| link.is_to(address, incarnation.node))
        {
            link.redial_if_down();
        }
    }

    /// Fails unless `other` advertises the address of a current member, or answers there. Its id
    /// is not enough, because a copy of a data directory has the same one.
    pub(super) fn check_member(&self, other: &RemoteNode) -> Result<(), HandshakeError> {
        self.check_not_duplicate(other)?;

        let links = self.links();
        let link = links
            .iter()
            .find(|link| link.address == other.address || link.known() == Some(other.incarnation));
        match link {
            Some(link) if link.is_foreign.load(Relaxed) => {
                Err(HandshakeError::OtherGroup(link.address.clone()))
            }
            Some(_) => Ok(()),
            None => Err(HandshakeError::Stranger {
                id: other.incarnation.node,
                address: other.address.to_string(),
            }),
        }
    }

    /// Fails while a stream is open to another run of the node `other`. The run that answers at
    /// the address of the member is the member. After a restart, that stream ends by itself.
    pub(crate) fn check_not_duplicate(&self, other: &RemoteNode) -> Result<(), HandshakeError> {
        let caller = other.incarnation;
        for linked in self.links().iter().filter_map(|link| link.peer()) {
            if linked.node == caller.node && linked != caller {
                return Err(HandshakeError::Duplicate(caller.node));
            }
        }
        Ok(())
    }

    /// Connects to a member, does the handshake, and asks whether it accepts this node as a member.
    /// Returns who answered, and a client that never reconnects. Fails if another link already has
    /// a stream to that node.
    async fn open(
        &self,
        link: &PeerLink,
        connector: impl PeerConnector,
    ) -> Result<(Incarnation, PeerChannelClient), LinkError> {
        let endpoint = self
            .rerouted_endpoint(link)
            .unwrap_or_else(|| link.endpoint.clone());
        let (socket, answering) =
            connect(&self.credentials, connector, endpoint.uri().clone()).await?;
        check_destination(&self.links(), &link.address, &answering).map_err(BoxError::from)?;
        let peer = answering.incarnation;
        if link.is_foreign.load(Relaxed) {
            return Err(LinkError::OtherGroup);
        }

        // The channel never reconnects, because another node may answer then.
        let channel = Connector::once(socket)
            .connect(endpoint)
            .await
            .map_err(BoxError::from)?;
        let mut client = PeerClient::new(channel).max_decoding_message_size(MESSAGE_BYTES);
        client.authorize(AuthorizeRequest {}).await?;

        // Two addresses may lead to the same node. It keeps only the newest stream of this node, so
        // two links would end each other's stream again and again.
        for other in self.links().iter() {
            if other.peer().is_some_and(|linked| linked.node == peer.node) {
                return Err(LinkError::SameNode(other.address.clone()));
            }
        }
        Ok((peer, client))
    }

    /// Where to dial the node that last answered on `link`, if it has a route for its id.
    fn rerouted_endpoint(&self, link: &PeerLink) -> Option<Endpoint> {
        self.by_id.get(&link.known()?.node).cloned()
    }
}

/// A link, and the task that keeps its stream open.
struct LinkTask {
    link: Arc<PeerLink>,
    handle: AbortHandle,
}

/// Ends the `running` tasks whose links are not among `links` any more, and waits for their end.
async fn stop_removed_links(
    links: &PeerLinks,
    running: &mut Vec<LinkTask>,
    tasks: &mut JoinSet<()>,
) {
    let removed: Vec<LinkTask> = running
        .extract_if(.., |task| {
            !links.iter().any(|link| Arc::ptr_eq(link, &task.link))
        })
        .collect();
    for task in &removed {
        tracing::debug!(peer = %task.link.address, "closing the link to a removed member");
        task.handle.abort();
    }

    // A new link to the same address may start only after the old one has ended. Otherwise the
    // engine would see their events mixed.
    while removed.iter().any(|task| !task.handle.is_finished()) {
        if let Some(ended) = tasks.join_next().await {
            propagate_panic(ended);
        }
    }

    for task in &removed {
        task.link.report_removed();
    }
}

/// Parses `host:port` into a gRPC endpoint. The error names the invalid address.
fn parse_endpoint(target: &str) -> Result<Endpoint, AddressError> {
    endpoint(target).map_err(|_| AddressError(target.to_owned()))
}

/// Turns a main address `host:port` into the address of the cluster port, `host:(port + offset)`.
/// Fails if the address is malformed or the port overflows.
fn cluster_port(address: &str, offset: u16) -> Result<String, AddressError> {
    let above = || {
        let (host, port) = address.rsplit_once(':')?;
        let port = port.parse::<u16>().ok()?.checked_add(offset)?;
        (!host.is_empty()).then(|| format!("{host}:{port}"))
    };
    above().ok_or_else(|| AddressError(address.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cluster_port_is_above_the_main_one() {
        assert_eq!(
            cluster_port("n1.example:8848", 1_001),
            Ok("n1.example:9849".into())
        );
        assert_eq!(cluster_port("[::1]:8848", 1_001), Ok("[::1]:9849".into()));
        for illegal in ["", "n1", "n1:", ":8848", "n1:x", "n1:65000"] {
            assert_eq!(
                cluster_port(illegal, 1_001),
                Err(AddressError(illegal.into()))
            );
        }
    }
}
