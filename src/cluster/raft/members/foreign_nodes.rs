//! Contact with nodes outside of this node's group. `formation.rs` decides what follows from it.
//!
//! Settings are not symmetric: a node that joined names the first voters, but they do not name it.
//! So a node with data introduces itself in its status requests. The called node remembers the
//! caller, names it to its own peers, and all of them ask back.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use compact_str::CompactString;
use futures_util::future::join_all;
use roster_model::{NodeId, limits::CLUSTER_SIZE};
use roster_store::blocking::off_thread;
use roster_wire::{
    peer::{Phase, encode_node},
    proto::raft as proto,
};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::raft::{
    GroupProblem,
    group::{Group, RunningRaft},
    members::{
        bootstrap::NodeStatus,
        formation::{ForeignNode, GroupFacts, must_yield},
    },
};

/// How often a node with data calls the addresses at which empty nodes could found a group.
pub(crate) const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(500);
/// How long a caller or a foreign node is remembered after it has fallen silent.
const RETENTION: Duration = Duration::from_secs(30);

/// The last call of a node with data.
struct Call {
    group: u128,
    invites: bool,
    at: Instant,
}

/// What this node knows of nodes outside of its group. All maps are by main address.
#[derive(Default)]
pub(crate) struct ForeignNodes {
    calls: BTreeMap<CompactString, Call>,
    /// The nodes of other groups, each with the time of its last answer.
    seen: BTreeMap<CompactString, (ForeignNode, Instant)>,
    /// The addresses that this node invites to join, from its recovery until a voter has joined.
    pub(crate) invited: BTreeSet<CompactString>,
    /// Whether the own group had a quorum at the last check.
    pub(crate) had_quorum: bool,
    /// Whether this node yields because its group has no users' data. An instance that was
    /// registered in the last moment before that must not bring it back into service.
    yields_as_unused: bool,
    /// Whether this node has ever had ephemeral instances while it served.
    had_instances: bool,
}

impl ForeignNodes {
    /// Records that the node at `address`, which has data of `group`, has called.
    pub(crate) fn record_call(&mut self, address: &str, group: u128, invites: bool) {
        self.calls.retain(|_, call| call.at.elapsed() < RETENTION);
        if self.calls.len() < CLUSTER_SIZE || self.calls.contains_key(address) {
            let at = Instant::now();
            self.calls
                .insert(address.into(), Call { group, invites, at });
        }
    }

    /// Whether the node at `address` has called lately.
    pub(crate) fn has_called(&self, address: &str) -> bool {
        let call = self.calls.get(address);
        call.is_some_and(|call| call.at.elapsed() < RETENTION)
    }

    /// The recent callers that are not in `own_group`, each with whether it invites this node.
    pub(crate) fn callers(&self, own_group: Option<u128>) -> BTreeMap<CompactString, bool> {
        self.calls
            .iter()
            .filter(|(_, call)| call.at.elapsed() < RETENTION && Some(call.group) != own_group)
            .map(|(address, call)| (address.clone(), call.invites))
            .collect()
    }

    /// Whether this node knows no node of another group.
    pub(crate) fn is_empty(&self) -> bool {
        self.seen.is_empty()
    }

    /// Notes which of the `answers` are from other groups, and returns whether this node yields.
    fn update(&mut self, own: GroupFacts, members: &[&str], answers: &[NodeStatus]) -> bool {
        for other in answers {
            match other.facts() {
                Some(group) if group.id != own.id => {
                    let before = self.seen.get(&other.address).map(|(before, _)| *before);
                    let replaces_member = members.contains(&other.address.as_str());
                    let foreign_node = ForeignNode::observed(before, own, group, replaces_member);
                    self.seen
                        .insert(other.address.clone(), (foreign_node, Instant::now()));
                }
                // Raft does not run there, so the node cannot say whose data it has.
                None if other.has_data => {}
                _ => {
                    self.seen.remove(&other.address);
                }
            }
        }

        // Outdated data does not become current because the group that replaced it is down.
        self.seen.retain(|_, (foreign_node, at)| {
            at.elapsed() < RETENTION
                || (foreign_node.replaces_member && must_yield(own, *foreign_node))
        });
        self.seen
            .values()
            .any(|(foreign_node, _)| must_yield(own, *foreign_node))
    }
}

impl Group {
    /// Whether this node has had instances, or has persistent data that a new cluster lacks.
    pub(crate) fn has_user_data(&self) -> bool {
        if self
            .applied()
            .is_some_and(|applied| applied.current().state.has_user_data())
        {
            return true;
        }
        if self.foreign_nodes.lock().had_instances {
            return true;
        }

        let yields_as_unused = self.foreign_nodes.lock().yields_as_unused;
        !yields_as_unused && self.runtime.stats().size.instances > 0
    }

    /// Records on disk that a group without persistent data is in use. Otherwise it would look
    /// like a new one after an outage, until its providers have registered again.
    pub(crate) fn remember_use(&self, running: &RunningRaft) {
        let is_recorded = self.foreign_nodes.lock().had_instances;
        if is_recorded || running.shared.current().state.has_user_data() || !self.has_user_data() {
            return;
        }

        self.foreign_nodes.lock().had_instances = true;
        let file = self.identity_file();
        // The regular check must not wait for the disk.
        tokio::spawn(async move {
            if let Ok(Err(error)) = off_thread(move || file.mark_in_use()).await {
                tracing::warn!(%error, "cannot store that this cluster is in use");
            }
        });
    }

    /// Returns a problem if nodes of another group than `group` are in contact with this node, and
    /// keeps them out of Distro. The problem says whether this node yields.
    pub(crate) fn find_other_groups(
        &self,
        group: u128,
        has_quorum: bool,
        answers: &[NodeStatus],
    ) -> Option<GroupProblem> {
        let mut answered = answers.iter().filter_map(NodeStatus::facts);
        if self.foreign_nodes.lock().is_empty() && answered.clone().all(|other| other.id == group) {
            return None;
        }

        // The phase is read first, because a loading node may not have its instances yet.
        let cluster = self.runtime.cluster();
        let own = GroupFacts {
            id: group,
            has_quorum,
            has_user_data: self.has_user_data()
                || answered.any(|other| other.id == group && other.has_user_data),
        };
        let peers = cluster.peers.iter();
        let members: Vec<&str> = peers.map(|peer| peer.listed_address.as_str()).collect();

        let mut foreign_nodes = self.foreign_nodes.lock();
        let yields = foreign_nodes.update(own, &members, answers);
        foreign_nodes.yields_as_unused =
            yields && !own.has_user_data && cluster.phase != Phase::Loading;
        let addresses: Vec<CompactString> = foreign_nodes.seen.keys().cloned().collect();
        drop(foreign_nodes);

        tracing::debug!(?own, ?addresses, yields, "compared this group with others");
        self.peers.set_foreign(&addresses);
        if addresses.is_empty() {
            None
        } else if yields {
            Some(GroupProblem::SeparateCluster(addresses))
        } else {
            Some(GroupProblem::ForeignNodes(addresses))
        }
    }

    /// The seeds and the invited addresses that are not those of members.
    pub(crate) fn outside_addresses(&self, running: &RunningRaft) -> BTreeSet<CompactString> {
        let mut addresses = self.foreign_nodes.lock().invited.clone();
        addresses.extend(self.bootstrap.seeds.iter().cloned());
        addresses.remove(&self.address());
        for member in running.other_addresses() {
            addresses.remove(&member);
        }
        addresses
    }

    /// Asks all nodes that this one is in contact with for their status: the members, the seeds,
    /// the invited nodes, and the foreign nodes that have called a member.
    pub(crate) async fn ask_contacts(&self, running: &RunningRaft) -> Vec<NodeStatus> {
        let mut listed = self.outside_addresses(running);
        listed.extend(running.other_addresses());
        let applied = Some(running.shared.checkpoint().encode());
        let requests = listed.iter().map(|address| {
            let request = proto::StatusRequest {
                applied,
                ..self.introduction(running, address)
            };
            Self::send_status_request(&self.control, address, request)
        });
        let mut answers: Vec<NodeStatus> = join_all(requests).await.into_iter().flatten().collect();

        // These get no introduction. Otherwise two nodes would keep calling each other forever.
        let group = Some(running.identity.group);
        let mut callers: BTreeSet<_> = self
            .foreign_nodes
            .lock()
            .callers(group)
            .into_keys()
            .collect();
        for member in answers.iter().filter(|other| other.group() == group) {
            callers.extend(member.callers.iter().map(CompactString::from));
        }
        callers.remove(&self.address());
        let unlisted = callers.difference(&listed).take(CLUSTER_SIZE);
        let results = join_all(unlisted.map(|address| self.fetch_status(address))).await;
        answers.extend(results.into_iter().flatten());
        answers
    }

    /// A status request that tells the node at `address` that this node has data, if it has.
    fn introduction(&self, running: &RunningRaft, address: &str) -> proto::StatusRequest {
        let mut request = proto::StatusRequest::default();
        if running.has_data() {
            request.group = Some(encode_node(NodeId(running.identity.group)));
            request.invites = self.foreign_nodes.lock().invited.contains(address);
        }
        request
    }

    /// Chooses the addresses for [`Self::announce_data`]. In a healthy cluster whose settings name
    /// only members there are none.
    pub(crate) fn choose_announcements(
        &self,
        running: &RunningRaft,
        has_quorum: bool,
        answers: &[NodeStatus],
    ) {
        let mut addresses = self.outside_addresses(running);
        // Empty voters find the data of another voter by themselves.
        if !has_quorum && !running.is_voter() {
            let members = running.members();
            let voters = members
                .nodes()
                .filter(|(_, member)| member.suffrage.is_voter());
            addresses.extend(voters.map(|(_, member)| member.address.clone()));
        }
        for other in answers.iter().filter(|other| other.facts().is_some()) {
            addresses.remove(&other.address);
        }
        running.announce_to.send_replace(addresses);
    }

    /// Calls the addresses at which empty nodes could start, so often that they hear of this node
    /// before they found a group. Never returns.
    pub(crate) async fn announce_data(&self, running: &RunningRaft) {
        let mut chosen = running.announce_to.subscribe();
        loop {
            // This fails only without a sender, and `running` holds it.
            let _ = chosen.wait_for(|addresses| !addresses.is_empty()).await;
            let addresses = chosen.borrow().clone();

            let next_round = Instant::now() + ANNOUNCE_INTERVAL;
            let calls = addresses.iter().map(|address| async move {
                let request = self.introduction(running, address);
                self.control.get(address)?.status(request).await
            });
            // The regular check looks at the answers.
            let _ = timeout_at(next_round, join_all(calls)).await;
            sleep_until(next_round).await;
        }
    }

    /// Reads whether the group is in use, and whom this node invites if it was recovered: its
    /// former members and its seeds.
    pub(crate) fn load_group_history(&self) {
        let had_instances = self.identity_file().is_in_use();
        self.foreign_nodes.lock().had_instances = had_instances;

        match self.identity_file().former_members() {
            Ok(None) => {}
            Ok(Some(mut invited)) => {
                invited.extend(self.bootstrap.seeds.iter().cloned());
                self.foreign_nodes.lock().invited = invited;
            }
            Err(error) => tracing::warn!(%error, "cannot invite the former members to join"),
        }
    }

    /// Ends the invitations once another voter has joined. The remaining nodes find that voter
    /// among their peers, and a node that an operator removes later must not be invited again.
    pub(crate) async fn end_invitations(&self, running: &RunningRaft) {
        let is_inviting = !self.foreign_nodes.lock().invited.is_empty();
        if !is_inviting || running.members().voter_ids().count() < 2 {
            return;
        }

        self.foreign_nodes.lock().invited.clear();
        let file = self.identity_file();
        if let Ok(Err(error)) = off_thread(move || file.forget_former_members()).await {
            tracing::warn!(%error, "cannot store that the former members are no longer invited");
        }
    }
}
