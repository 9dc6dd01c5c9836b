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
use roster_model::limits::CLUSTER_SIZE;
use tokio::time::Instant;

use super::{
    facts::{MemberFacts, Usage},
    formation::{ForeignNode, GroupFacts, must_yield},
    peers::{PeerStatus, PeerTable, Query},
};
use crate::raft::settings::Profile;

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
    pub(super) invited: BTreeSet<CompactString>,
    /// Whether the own group had a quorum at the last check.
    pub(crate) had_quorum: bool,
    /// Whether this node has ever had ephemeral instances while it served.
    pub(crate) had_instances: bool,
    /// Whether this node yields because its group has no users' data. An instance that was
    /// registered in the last moment before that must not bring it back into service.
    yields_as_unused: bool,
}

impl ForeignNodes {
    /// Records that the node at `address`, which has data of `group`, has called.
    pub(super) fn record_call(&mut self, now: Instant, address: &str, group: u128, invites: bool) {
        self.calls.retain(|_, call| now - call.at < RETENTION);
        if self.calls.len() < CLUSTER_SIZE || self.calls.contains_key(address) {
            let call = Call {
                group,
                invites,
                at: now,
            };
            self.calls.insert(address.into(), call);
        }
    }

    /// The recent callers that are not in `own_group`, each with whether it invites this node.
    pub(crate) fn callers(
        &self,
        now: Instant,
        own_group: Option<u128>,
    ) -> BTreeMap<CompactString, bool> {
        self.calls
            .iter()
            .filter(|(_, call)| now - call.at < RETENTION && Some(call.group) != own_group)
            .map(|(address, call)| (address.clone(), call.invites))
            .collect()
    }

    /// The main addresses of the known nodes of other groups.
    pub(crate) fn addresses(&self) -> Vec<CompactString> {
        self.seen.keys().cloned().collect()
    }

    /// Whether this node has had instances, or has persistent data that a new cluster lacks.
    pub(crate) fn has_user_data(&self, usage: &Usage) -> bool {
        usage.has_stored_data
            || self.had_instances
            || (usage.has_instances && !self.yields_as_unused)
    }

    /// Notes which of the `answers` are from other groups than `group`, and returns whether this
    /// node yields to one of them.
    pub(super) fn compare_groups<'a>(
        &mut self,
        now: Instant,
        (group, has_quorum): (u128, bool),
        usage: &Usage,
        answers: impl Iterator<Item = &'a PeerStatus> + Clone,
    ) -> bool {
        let mut groups = answers.clone().filter_map(PeerStatus::group_facts);
        let own = GroupFacts {
            id: group,
            has_quorum,
            has_user_data: self.has_user_data(usage)
                || groups.any(|other| other.id == group && other.has_user_data),
        };

        for peer in answers {
            match peer.group_facts() {
                Some(other) if other.id != group => {
                    let before = self.seen.get(&peer.address).map(|(before, _)| *before);
                    let replaces_member = usage.peers.contains(&peer.address);
                    let node = ForeignNode::observed(before, own, other, replaces_member);
                    self.seen.insert(peer.address.clone(), (node, now));
                }
                // Raft does not run there, so the node cannot say whose data it has.
                None if peer.has_data => {}
                _ => {
                    self.seen.remove(&peer.address);
                }
            }
        }

        // Outdated data does not become current because the group that replaced it is down.
        self.seen.retain(|_, (node, at)| {
            now - *at < RETENTION || (node.replaces_member && must_yield(own, *node))
        });
        let yields = self.seen.values().any(|(node, _)| must_yield(own, *node));

        // A node that loads may not have its instances yet.
        self.yields_as_unused = yields && !own.has_user_data && !usage.is_loading;
        if !self.seen.is_empty() {
            let addresses = self.addresses();
            tracing::debug!(?own, ?addresses, yields, "compared this group with others");
        }
        yields
    }

    /// The seeds and the invited addresses that are not those of members.
    pub(super) fn outside_addresses(
        &self,
        profile: &Profile,
        facts: Option<&MemberFacts>,
    ) -> BTreeSet<CompactString> {
        let mut addresses = self.invited.clone();
        addresses.extend(profile.bootstrap.seeds.iter().cloned());
        addresses.remove(&profile.address);
        for (_, member) in facts.into_iter().flat_map(MemberFacts::others) {
            addresses.remove(&member.address);
        }
        addresses
    }

    /// The queries for all nodes that this one is in contact with: the seeds, the invited nodes,
    /// the members, and the foreign nodes that have called a member.
    pub(super) fn contacts(
        &self,
        now: Instant,
        profile: &Profile,
        facts: Option<&MemberFacts>,
        peers: &PeerTable,
    ) -> Vec<Query> {
        let mut listed = self.outside_addresses(profile, facts);
        listed.extend(facts.into_iter().flat_map(MemberFacts::other_addresses));
        let mut queries = Vec::from_iter(listed.iter().map(|address| Query {
            applied: facts.map(|facts| facts.applied.checkpoint),
            ..self.introduction(facts, address)
        }));
        let Some(facts) = facts.filter(|facts| facts.has_data) else {
            return queries;
        };

        let group = facts.identity.group;
        let mut callers = BTreeSet::from_iter(self.callers(now, Some(group)).into_keys());
        for member in peers.of_group(group) {
            callers.extend(member.callers.iter().map(CompactString::from));
        }
        callers.remove(&profile.address);

        // These get no introduction. Otherwise two nodes would keep calling each other forever.
        let unlisted = callers.difference(&listed).take(CLUSTER_SIZE);
        queries.extend(unlisted.map(|address| Query::unlisted(address)));
        queries
    }

    /// The queries for the addresses at which empty nodes could found a group. In a healthy cluster
    /// whose settings name only members there are none.
    pub(super) fn announcements(
        &self,
        profile: &Profile,
        facts: &MemberFacts,
        peers: &PeerTable,
    ) -> Vec<Query> {
        let mut addresses = self.outside_addresses(profile, Some(facts));
        // Empty voters find the data of another voter by themselves.
        if !self.had_quorum && !facts.is_voter() {
            let voters = facts.others().filter(|(_, one)| one.suffrage.is_voter());
            addresses.extend(voters.map(|(_, member)| member.address.clone()));
        }
        for peer in peers.answers().filter(|peer| peer.group_facts().is_some()) {
            addresses.remove(&peer.address);
        }

        let introduce = |address| self.introduction(Some(facts), address);
        addresses.iter().map(introduce).collect()
    }

    /// A query that tells the node at `address` that this node has data, if it has.
    fn introduction(&self, facts: Option<&MemberFacts>, address: &CompactString) -> Query {
        let with_data = facts.filter(|facts| facts.has_data);
        Query {
            address: address.clone(),
            group: with_data.map(|facts| facts.identity.group),
            invites: with_data.is_some() && self.invited.contains(address),
            ..Query::default()
        }
    }
}
