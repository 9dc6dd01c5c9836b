//! The serving policy: what a node answers in each of its states (`docs/design/serving.md`).
//!
//! An error makes a client try another node, or keep what it has. An empty list or "no such config"
//! makes it throw that away. So a node that does not know must never answer "nothing".
//!
//! Each fact in [`NodeFacts`] has one writer, and [`serving_policy`] turns the facts into a
//! [`ServingPolicy`]. Requests, open streams, the evacuator and the probes follow that policy, and
//! do not look at the facts.

use std::{collections::BTreeMap, sync::Arc};

use roster_model::StoreState;
use roster_wire::peer::Phase;
use thiserror::Error;

use crate::{node::NodeError, registry::ServiceView};

/// How complete the persistent data of a node is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, strum::VariantArray)]
pub enum DataState {
    /// The node has never had the data of its cluster: it is new, or its directory was emptied.
    Missing,
    /// The node reads its store, or applies what was committed while it was away.
    CatchingUp,
    /// The node has stopped waiting for a leader after its start, and has not caught up since.
    Stale,
    /// The node has caught up with a leader. It may have lost that leader since.
    #[default]
    Current,
}

/// A finding that forbids a node to answer from its persistent data. The gravest comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::VariantArray)]
pub enum Fence {
    /// The cluster has removed the node.
    Removed,
    /// The data directory is from before a write that the node acknowledged, or from before the
    /// node was replaced.
    RolledBack,
    /// The data directory is that of a member at another address, so it was moved or copied.
    WrongAddress,
    /// Another Raft group has taken the place of the node's group.
    OtherGroup,
    /// The data differs from that of the quorum.
    Diverged,
    /// The data differs from that of other members, and no quorum decides who is right.
    StatesDiffer,
    /// The store has failed, and the node cannot get the data from a leader either.
    Unreadable,
}

impl Fence {
    /// Whether the node is outside the cluster, so that no other node learns of its clients.
    pub fn is_outside(self) -> bool {
        match self {
            Self::Removed | Self::RolledBack | Self::WrongAddress | Self::OtherGroup => true,
            Self::Diverged | Self::StatesDiffer | Self::Unreadable => false,
        }
    }
}

/// What the Raft group knows of this node. The default is that of a healthy member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftFacts {
    /// How complete the persistent data is.
    pub data: DataState,
    /// Whether the store has failed. A disk that only hangs changes no answer, and is not reported.
    pub store: StoreState,
    /// The fences, each with a text that tells an operator what is wrong and what to do.
    pub fences: BTreeMap<Fence, Arc<str>>,
    /// Whether the node is behind another member, and has applied nothing for a minute.
    pub is_stuck: bool,
    /// Whether the node is a voter that has not been in contact with a leader since its start,
    /// although the other voters have a quorum.
    pub awaits_leader: bool,
    /// Whether the data directory comes from a restore or a recovery, and the node has not yet
    /// waited for its clients to register again.
    pub is_restored: bool,
}

/// A port that a node closes while it cannot serve, see [`ServingPolicy::is_open`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientPort {
    /// The port for SDKs, watches and xDS.
    Grpc,
    /// The port of the DNS server.
    Dns,
}

/// Whether a node has one of its [`ClientPort`]s.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum PortState {
    /// The port is bound, or the node does not use it.
    #[default]
    Open,
    /// The node has closed the port, and has not tried to open it since.
    Closed,
    /// The node tries in vain to open the port again.
    Blocked(BlockedPort),
}

/// A port that a node cannot open, usually because another process has taken it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockedPort {
    /// The number of the port.
    pub number: u16,
    /// The error of the operating system.
    pub cause: Arc<str>,
}

/// The state of each [`ClientPort`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PortFacts {
    grpc: PortState,
    dns: PortState,
}

impl PortFacts {
    pub(crate) fn set(&mut self, port: ClientPort, state: PortState) {
        match port {
            ClientPort::Grpc => self.grpc = state,
            ClientPort::Dns => self.dns = state,
        }
    }

    /// Whether the ports let the node be ready. Without its DNS port it still serves SDKs, so it
    /// leaves the load balancer only if another node can take its place.
    fn allow_readiness(&self, peers: PeerSummary) -> bool {
        let dns_allows_it = match self.dns {
            PortState::Open => true,
            PortState::Closed => false,
            PortState::Blocked(_) => !peers.has_serving_peer,
        };
        self.grpc == PortState::Open && dns_allows_it
    }

    fn blocked(&self) -> Vec<BlockedPort> {
        let mut blocked = Vec::new();
        for state in [&self.grpc, &self.dns] {
            if let PortState::Blocked(port) = state {
                blocked.push(port.clone());
            }
        }
        blocked
    }
}

/// What a node knows of itself.
#[derive(Clone, Copy, Debug)]
pub struct NodeFacts<'a> {
    /// Whether the node loads the ephemeral instances of the others, serves, or leaves.
    pub phase: Phase,
    /// What the Raft group knows.
    pub raft: &'a RaftFacts,
    /// Whether the node has opened its ports again after it closed them.
    pub ports: &'a PortFacts,
    /// Whether the voters that the node does not reach could form a quorum without it.
    pub is_cut_off: bool,
    /// Whether the cluster was restored or recovered less than a lease ago.
    pub awaits_registrations: bool,
}

/// What a node knows of the other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerSummary {
    /// Whether a reachable member takes clients on all its ports, and answers from its persistent
    /// data.
    pub has_serving_peer: bool,
    /// Whether this node is a voter, and the other voters have a quorum without it.
    pub has_quorum_without_this_node: bool,
}

/// Why a node rejects a request that another node may answer.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Unavailability {
    /// The node is fenced. The text says why, and what the operator can do.
    #[error("{}: {}", consequence(*.0), .1)]
    Fenced(Fence, Arc<str>),
    /// The node has not joined its cluster. The text says what it waits for.
    #[error("this node cannot serve persistent data: {0}")]
    NotJoined(Arc<str>),
    /// The answer would be empty or incomplete, and the instances may be registered elsewhere.
    #[error("this node is cut off from its cluster and may be missing instances; ask another node")]
    CutOff,
    /// The node does not have a config, which may be newer than its data.
    #[error("this node does not have the config, but its data may be outdated; ask another node")]
    Outdated,
    /// The answer would be empty or incomplete, and the instances may be about to register again.
    #[error(
        "this cluster was just restored, and waits for instances to register again; try again later"
    )]
    Restored,
}

fn consequence(fence: Fence) -> &'static str {
    if fence.is_outside() {
        "this node is outside its cluster"
    } else {
        "this node cannot serve persistent data"
    }
}

/// Whether a node answers from one kind of data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Access {
    /// It answers.
    #[default]
    Serve,
    /// It is still getting the data. A request may wait a moment for that, and then fails.
    Wait,
    /// It does not answer, however long a caller waits.
    Reject(Unavailability),
}

impl Access {
    /// Whether the node answers.
    pub fn is_served(&self) -> bool {
        *self == Self::Serve
    }

    /// Fails with the error for the caller, unless the node answers.
    pub fn check(&self) -> Result<(), NodeError> {
        match self {
            Self::Serve => Ok(()),
            Self::Wait => Err(NodeError::Recovering),
            Self::Reject(cause) => Err(NodeError::Unavailable(cause.clone())),
        }
    }
}

/// What a node does with clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Clients {
    /// It takes and keeps them.
    #[default]
    Accept,
    /// It asks them to try another node, and serves those that return. It may be the last node.
    PreferOthers,
    /// It knows a better node. So it takes no new client, and moves the others. Those that cannot
    /// move keep their instances.
    Redirect,
    /// It is outside the cluster. So it acknowledges nothing, and closes all connections.
    Expel,
    /// It has not got the data of the cluster yet. So it takes no client, and acknowledges nothing.
    Defer,
}

/// What a node answers. The default is the policy of a healthy node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServingPolicy {
    /// For configs, users, persistent instances, and all else that goes through Raft.
    pub persistent: Access,
    /// For the ephemeral services that the node lists. Their overrides may be old, unless
    /// `persistent` is served too.
    pub ephemeral: Access,
    /// For connections, registrations and heartbeats.
    pub clients: Clients,
    /// Whether an empty list may only mean that the instances are at nodes that this one misses.
    pub distrusts_empty_lists: bool,
    /// Whether a config that the node does not have may only be newer than its data.
    pub distrusts_missing_configs: bool,
    /// Whether an empty list may only mean that the instances have not registered again since a
    /// restore or a recovery.
    pub awaits_registrations: bool,
    /// Whether load balancers should send clients, and a rollout may go on to the next node.
    pub is_ready: bool,
    /// The ports that should be open, but that the node cannot bind.
    pub blocked_ports: Vec<BlockedPort>,
}

impl Default for ServingPolicy {
    fn default() -> Self {
        Self {
            persistent: Access::Serve,
            ephemeral: Access::Serve,
            clients: Clients::Accept,
            distrusts_empty_lists: false,
            distrusts_missing_configs: false,
            awaits_registrations: false,
            is_ready: true,
            blocked_ports: Vec::new(),
        }
    }
}

/// Decides what a node answers.
///
/// A trouble that all nodes can have at once never ends the service of ephemeral instances: a
/// member gives up its clients only to a reachable member that serves.
pub fn serving_policy(node: NodeFacts<'_>, peers: PeerSummary) -> ServingPolicy {
    let fence = node.raft.fences.first_key_value();
    let persistent = match (fence, node.raft.data) {
        (Some((fence, why)), _) => Access::Reject(Unavailability::Fenced(*fence, why.clone())),
        (None, DataState::Missing | DataState::CatchingUp) => Access::Wait,
        (None, DataState::Stale | DataState::Current) => Access::Serve,
    };

    // Old data is better than none, so such a node still answers the clients that stay.
    let is_outdated = node.raft.is_stuck && peers.has_serving_peer;

    let clients = if fence.is_some_and(|(fence, _)| fence.is_outside()) {
        Clients::Expel
    } else if node.phase == Phase::Loading || node.raft.data == DataState::Missing {
        Clients::Defer
    } else if !persistent.is_served() && peers.has_serving_peer {
        Clients::Redirect
    } else if node.is_cut_off || is_outdated {
        Clients::PreferOthers
    } else {
        Clients::Accept
    };

    // Overrides are persistent. So a node without them could offer an instance that is disabled,
    // which is right only if no node can do better.
    let ephemeral = match clients {
        Clients::Expel | Clients::Redirect => persistent.clone(),
        Clients::Defer => Access::Wait,
        Clients::Accept | Clients::PreferOthers if persistent == Access::Wait => Access::Wait,
        Clients::Accept | Clients::PreferOthers => Access::Serve,
    };

    // A change that costs each restarted voter its store or its links must not reach the next
    // voter. That ends when no quorum is left to protect.
    let halts_rollout = node.raft.awaits_leader
        || (node.raft.store == StoreState::FailedAtStart && peers.has_quorum_without_this_node);

    ServingPolicy {
        is_ready: node.phase == Phase::Serving
            && persistent.is_served()
            && !halts_rollout
            && !is_outdated
            && node.ports.allow_readiness(peers),
        blocked_ports: node.ports.blocked(),
        persistent,
        ephemeral,
        clients,
        distrusts_empty_lists: node.is_cut_off,
        distrusts_missing_configs: node.is_cut_off
            || node.raft.is_stuck
            || node.raft.data == DataState::Stale,
        awaits_registrations: node.awaits_registrations,
    }
}

impl ServingPolicy {
    /// Whether the node answers all reads.
    pub fn serves_everything(&self) -> bool {
        self.persistent.is_served() && self.ephemeral.is_served()
    }

    /// Whether the node keeps its gRPC and DNS ports open. Many gRPC clients and resolvers leave a
    /// server that is down, but stay with one that returns errors.
    pub fn is_open(&self) -> bool {
        self.ephemeral.is_served()
    }

    /// Whether the node is still getting some of its data, so that a request may wait for that.
    pub fn is_waiting(&self) -> bool {
        self.persistent == Access::Wait || self.ephemeral == Access::Wait
    }

    /// Fails unless the node answers all reads, as it must to list services, or to say that a
    /// service does not exist.
    pub fn check_complete(&self) -> Result<(), NodeError> {
        self.persistent.check()?;
        self.ephemeral.check()
    }

    /// Fails unless the node answers for this service. `None` is a service that it does not know.
    pub fn check_service(&self, service: Option<&ServiceView>) -> Result<(), NodeError> {
        if service.is_some_and(|view| view.listed && view.ephemeral) {
            self.ephemeral.check()
        } else {
            self.check_complete()
        }
    }

    /// Fails while ephemeral instances of `service` may still register again after a restore.
    /// `None` is a service that the node does not know, or any number of services.
    ///
    /// No reader gets an empty list then, not even an SDK: the applications are running, and their
    /// caches are all that is left of the instances.
    pub fn check_registered(&self, service: Option<&ServiceView>) -> Result<(), NodeError> {
        if self.awaits_registrations && !service.is_some_and(ServiceView::is_persistent) {
            return Err(NodeError::Unavailable(Unavailability::Restored));
        }
        Ok(())
    }

    /// Fails unless the node may say that `service` has no instances. `None` is as for
    /// [`Self::check_registered`].
    ///
    /// The subscriptions and queries of SDKs do not ask this. Applications would not start at the
    /// last node that runs, if they could not subscribe to a service without providers.
    pub fn check_empty_list(&self, service: Option<&ServiceView>) -> Result<(), NodeError> {
        if self.distrusts_empty_lists {
            return Err(NodeError::Unavailable(Unavailability::CutOff));
        }
        self.check_registered(service)
    }

    /// Fails unless the node may say that a config does not exist. Take the policy before the
    /// configs, because the node may catch up in between.
    ///
    /// Most SDKs do not ask this. After an error, their applications would not start without a
    /// config that is optional.
    pub fn check_missing_config(&self) -> Result<(), NodeError> {
        if self.distrusts_missing_configs {
            return Err(NodeError::Unavailable(Unavailability::Outdated));
        }
        Ok(())
    }

    /// Whether a stream must not be sent a list of this service if that has no available instance.
    /// The instances have only timed out here, and may be alive on the other side of a cut. Or they
    /// have not registered again since a restore.
    pub fn withholds_if_empty(&self, service: &ServiceView) -> bool {
        (self.distrusts_empty_lists && service.has_timed_out)
            || self.check_registered(Some(service)).is_err()
    }

    /// Whether a stream may be sent the state of this service now. If not, the stream must read the
    /// service again when the service or the policy changes.
    pub fn may_stream(&self, service: &ServiceView) -> bool {
        let is_withheld = self.withholds_if_empty(service) && service.available().is_empty();
        self.check_service(Some(service)).is_ok() && !is_withheld
    }

    /// Fails unless the node takes new connections and streams.
    pub fn check_new_client(&self) -> Result<(), NodeError> {
        match self.clients {
            Clients::Accept | Clients::PreferOthers => Ok(()),
            Clients::Redirect | Clients::Expel | Clients::Defer => self.check_complete(),
        }
    }

    /// Fails unless the node acknowledges registrations, heartbeats and deregistrations.
    pub fn check_write(&self) -> Result<(), NodeError> {
        match self.clients {
            Clients::Accept | Clients::PreferOthers | Clients::Redirect => Ok(()),
            Clients::Expel | Clients::Defer => self.check_complete(),
        }
    }
}

#[cfg(test)]
mod tests {
    use strum::VariantArray;

    use super::*;

    /// Each data state with each store state and each set of fences.
    fn all_raft_facts() -> Vec<RaftFacts> {
        let stores = [
            StoreState::Writable,
            StoreState::Failed,
            StoreState::FailedAtStart,
        ];

        let mut all = Vec::new();
        for set in 0..1_u32 << Fence::VARIANTS.len() {
            let chosen = (0..)
                .zip(Fence::VARIANTS)
                .filter(|(bit, _)| set >> bit & 1 == 1);
            let fences: BTreeMap<_, _> = chosen.map(|(_, fence)| (*fence, "why".into())).collect();
            for &data in DataState::VARIANTS {
                all.extend(stores.map(|store| RaftFacts {
                    data,
                    store,
                    fences: fences.clone(),
                    ..RaftFacts::default()
                }));
            }
        }
        all
    }

    /// Calls `check` with each combination of facts, and the policy for it.
    fn for_all_facts(check: impl Fn(NodeFacts<'_>, PeerSummary, &ServingPolicy)) {
        for mut raft in all_raft_facts() {
            for phase in [Phase::Loading, Phase::Serving, Phase::Leaving] {
                for bits in 0..64 {
                    raft.is_stuck = bits & 8 != 0;
                    raft.awaits_leader = bits & 16 != 0;
                    let node = NodeFacts {
                        phase,
                        raft: &raft,
                        ports: &PortFacts::default(),
                        is_cut_off: bits & 1 != 0,
                        awaits_registrations: bits & 32 != 0,
                    };
                    let peers = PeerSummary {
                        has_serving_peer: bits & 2 != 0,
                        has_quorum_without_this_node: bits & 4 != 0,
                    };
                    check(node, peers, &serving_policy(node, peers));
                }
            }
        }
    }

    fn is_outside(node: NodeFacts<'_>) -> bool {
        node.raft.fences.keys().any(|fence| fence.is_outside())
    }

    fn has_data(node: NodeFacts<'_>) -> bool {
        matches!(node.raft.data, DataState::Stale | DataState::Current)
    }

    #[test]
    fn only_a_node_with_trusted_data_says_that_a_service_does_not_exist() {
        for_all_facts(|node, _, policy| {
            let knows =
                has_data(node) && node.raft.fences.is_empty() && node.phase != Phase::Loading;

            assert_eq!(policy.check_service(None).is_ok(), knows, "{node:?}");
            assert_eq!(
                policy.check_empty_list(None).is_err(),
                node.is_cut_off || node.awaits_registrations
            );
        });
    }

    #[test]
    fn only_a_node_that_keeps_up_says_that_a_config_does_not_exist() {
        for_all_facts(|node, _, policy| {
            let keeps_up =
                node.raft.data == DataState::Current && !node.raft.is_stuck && !node.is_cut_off;
            if policy.persistent.is_served() {
                assert_eq!(policy.check_missing_config().is_ok(), keeps_up, "{node:?}");
            }
        });
    }

    #[test]
    fn a_node_that_is_outside_or_never_had_the_data_does_nothing_for_clients() {
        for_all_facts(|node, _, policy| {
            if is_outside(node) || node.raft.data == DataState::Missing {
                assert!(policy.check_new_client().is_err(), "{node:?}");
                assert!(policy.check_write().is_err(), "{node:?}");
                assert!(!policy.ephemeral.is_served(), "{node:?}");
                assert!(!policy.persistent.is_served(), "{node:?}");
            }
        });
    }

    #[test]
    fn a_member_without_a_better_peer_serves_ephemeral_instances() {
        for_all_facts(|node, peers, policy| {
            let is_member = has_data(node) && !is_outside(node) && node.phase != Phase::Loading;
            if is_member && !peers.has_serving_peer {
                assert!(policy.check_new_client().is_ok(), "{node:?}");
                assert!(policy.check_write().is_ok(), "{node:?}");
                assert!(policy.ephemeral.is_served(), "{node:?}");
            }
        });
    }

    #[test]
    fn a_node_keeps_its_clients_only_if_no_other_may_do_better() {
        for_all_facts(|node, peers, policy| {
            let is_worse = !policy.persistent.is_served() || node.raft.is_stuck;
            let has_better_peer = peers.has_serving_peer && is_worse;
            let is_member = !is_outside(node)
                && node.phase != Phase::Loading
                && node.raft.data != DataState::Missing;

            assert_eq!(
                policy.clients == Clients::Accept,
                is_member && !has_better_peer && !node.is_cut_off,
                "{node:?} {peers:?}"
            );
        });
    }

    #[test]
    fn a_node_that_cannot_serve_takes_no_client_from_one_that_can() {
        for_all_facts(|node, peers, policy| {
            if peers.has_serving_peer && !policy.serves_everything() {
                assert!(policy.check_new_client().is_err(), "{node:?}");
                assert!(!policy.is_open(), "{node:?}");
            }
        });
    }

    #[test]
    fn the_wait_after_a_restore_changes_nothing_but_empty_lists() {
        for_all_facts(|node, peers, policy| {
            let restored = NodeFacts {
                awaits_registrations: true,
                ..node
            };
            let expected = ServingPolicy {
                awaits_registrations: true,
                ..policy.clone()
            };
            assert_eq!(serving_policy(restored, peers), expected);
        });
    }

    #[test]
    fn a_missing_port_changes_only_readiness_and_dns_never_costs_the_last_node() {
        let taken = BlockedPort {
            number: 53,
            cause: "in use".into(),
        };
        let blocked = PortState::Blocked(taken.clone());

        for_all_facts(|node, peers, policy| {
            for (port, state, may_be_ready) in [
                (ClientPort::Grpc, &PortState::Closed, false),
                (ClientPort::Grpc, &blocked, false),
                (ClientPort::Dns, &PortState::Closed, false),
                (ClientPort::Dns, &blocked, !peers.has_serving_peer),
            ] {
                let mut ports = PortFacts::default();
                ports.set(port, state.clone());
                let ports = &ports;

                let expected = ServingPolicy {
                    is_ready: policy.is_ready && may_be_ready,
                    blocked_ports: Vec::from_iter((*state == blocked).then(|| taken.clone())),
                    ..policy.clone()
                };
                assert_eq!(serving_policy(NodeFacts { ports, ..node }, peers), expected);
            }
        });
    }

    #[test]
    fn a_ready_node_serves_everything_and_a_cut_ends_no_readiness() {
        for_all_facts(|node, peers, policy| {
            if policy.is_ready {
                assert!(policy.serves_everything(), "{node:?}");
                assert!(policy.check_new_client().is_ok(), "{node:?}");
            }

            let cut_off = NodeFacts {
                is_cut_off: true,
                ..node
            };
            assert_eq!(serving_policy(cut_off, peers).is_ready, policy.is_ready);
        });
    }
}
