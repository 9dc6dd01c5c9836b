//! A new node founds a group with the other initial members, or joins an existing group.
//!
//! Nodes that start together found only one group. The first of them by address founds it, and only
//! after each other one has said that it has no data and was started with the same addresses.
//! `formation.rs` has these rules, and this file adds the retries.
//!
//! A member id belongs to one data directory. A node whose directory was emptied gets a new id,
//! because it may have forgotten its votes.

use std::{collections::BTreeMap, time::Duration};

use compact_str::CompactString;
use roster_store::types::RaftMember;
use tokio::time::Instant;

use super::{
    agenda::Agenda,
    facts::MemberFacts,
    foreign_nodes::ANNOUNCE_INTERVAL,
    formation::{Caller, Decision, EmptyNode, SeedState},
    messages::Action,
    peers::{PeerStatus, PeerTable},
};
use crate::raft::settings::Profile;

/// Pause before the first retry. It doubles up to the longest.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// How long the founder of a group of several nodes listens for a node that has data.
const FOUNDING_DELAY: Duration = ANNOUNCE_INTERVAL.saturating_mul(2);

/// Why a node may not join. It follows the name of that node.
pub(crate) const NEEDS_KEY: &str = "has no key, and would store the data of an encrypted cluster \
                                    in the clear; set encryption_key_file there";

/// What a node that has not joined yet does next.
pub(super) enum Step {
    /// It tries again later. The text says what is missing.
    Wait(String),
    /// It asks the node at this address to add it.
    Join(CompactString),
    /// It founds a group of these members.
    Found(BTreeMap<u64, RaftMember>),
}

/// The attempts of a node to become a member.
pub(super) struct Joining {
    /// What the node waits for, for the operator.
    pub(super) reason: String,
    /// The next attempt needs answers from after this time. `None` while an attempt is under way.
    retry_at: Option<Instant>,
    pause: Duration,
    /// When a learner asks its leader again for its vote.
    remind_at: Option<Instant>,
    has_listened: bool,
}

impl Joining {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            reason: "this node does not belong to a group yet".into(),
            retry_at: Some(now),
            pause: FIRST_PAUSE,
            remind_at: None,
            has_listened: false,
        }
    }

    /// Begins anew, because the node has got an identity.
    pub(super) fn restart(&mut self, now: Instant) {
        let reason = std::mem::take(&mut self.reason);
        *self = Self {
            reason,
            ..Self::new(now)
        };
    }

    /// Whether the time for a [`Step`] has come, and the answers of the seeds are new enough.
    pub(super) fn is_step_due(&self, agenda: &mut Agenda, peers: &mut PeerTable) -> bool {
        self.retry_at
            .is_some_and(|at| peers.is_newer_than(agenda, at))
    }

    /// The leader that added this node may have died before it made the node a voter. So a learner
    /// keeps asking the current `leader`.
    pub(super) fn remind(&mut self, agenda: &mut Agenda, leader: &str) {
        if self.retry_at.is_none() {
            return;
        }

        let at = self.remind_at.take();
        let at = at.unwrap_or_else(|| agenda.after_about(LONGEST_PAUSE));
        if agenda.is_due(at) {
            self.attempt(agenda, Action::Join(leader.into()));
        } else {
            self.remind_at = Some(at);
        }
    }

    /// Takes a step. `own_id` is the member id of this node, if Raft runs.
    pub(super) fn take(
        &mut self,
        agenda: &mut Agenda,
        profile: &Profile,
        own_id: Option<u64>,
        step: Step,
    ) {
        let members = match step {
            Step::Wait(reason) => {
                if reason != self.reason {
                    tracing::info!(reason, "this node is not a member of a raft group yet");
                }
                return self.end_attempt(agenda, Some(reason));
            }
            Step::Join(address) => return self.attempt(agenda, Action::Join(address)),
            Step::Found(members) => members,
        };

        if own_id.is_none() && members.len() > 1 && !self.has_listened {
            self.has_listened = true;
            self.retry_at = Some(agenda.now + FOUNDING_DELAY);
            return agenda.wake_at(agenda.now + FOUNDING_DELAY);
        }

        // Founding takes two steps, because Raft starts only once the node has an identity.
        let own = members.iter().find(|(_, one)| one.node == profile.disk_id);
        let (&id, _) = own.expect("this node is one of the members");
        if own_id == Some(id) {
            self.attempt(agenda, Action::Found(members));
        } else {
            self.attempt(agenda, Action::CreateIdentity(id));
        }
    }

    /// Begins an attempt, unless one is under way.
    pub(super) fn attempt(&mut self, agenda: &mut Agenda, action: Action) {
        if self.retry_at.take().is_some() {
            agenda.perform(action);
        }
    }

    /// Schedules the next attempt. `reason` says why the last one has not made this node a member.
    pub(super) fn end_attempt(&mut self, agenda: &mut Agenda, reason: Option<String>) {
        if let Some(reason) = reason {
            self.reason = reason;
        }

        let retry_at = agenda.after_about(self.pause);
        agenda.wake_at(retry_at);
        self.retry_at = Some(retry_at);
        self.pause = LONGEST_PAUSE.min(self.pause * 2);
    }
}

/// Decides from the answers of the seeds whether this node joins a group, founds one, or waits.
/// `callers` are the nodes with data that have called this node, each with whether it invites it.
pub(super) fn next_step(
    profile: &Profile,
    facts: Option<&MemberFacts>,
    peers: &PeerTable,
    mut callers: BTreeMap<CompactString, bool>,
) -> Step {
    if facts.is_some_and(|facts| facts.has_data) {
        return Step::Wait("this node is waiting for a Raft leader".into());
    }

    let mut answers = Vec::new();
    let mut silent = Vec::new();
    for seed in &profile.bootstrap.seeds {
        match peers.get(seed) {
            Some(Ok(peer)) => answers.push(peer),
            Some(Err(why)) => silent.push((seed.as_str(), SeedState::Silent(why))),
            None => debug_assert_eq!(*seed, profile.address, "each round asks all other seeds"),
        }
    }
    if profile.lacks_key() && answers.iter().any(|peer| peer.has_key) {
        return Step::Wait(format!("this node {NEEDS_KEY}"));
    }

    for peer in answers.iter().filter(|peer| !peer.has_data) {
        for address in &peer.callers {
            callers.entry(address.into()).or_insert(false);
        }
    }
    // A caller may have been emptied since.
    callers.remove(&profile.address);
    for peer in &answers {
        callers.remove(&peer.address);
    }

    // Of several seeds in one group the last is chosen, so those with a leader go to the end.
    answers.sort_by_key(|peer| !peer.is_leaderless);
    let answering = answers
        .iter()
        .map(|peer| (peer.address.as_str(), seed_state(peer, &profile.address)));
    let initial_members = Vec::from_iter(profile.initial_members().iter().map(ToString::to_string));
    let node = EmptyNode {
        address: &profile.address,
        initial_members: &initial_members,
        seeds: answering.chain(silent).collect(),
        callers: callers
            .iter()
            .map(|(address, &invites)| Caller { address, invites })
            .collect(),
    };

    match node.decide() {
        Ok(Decision::Found) => plan_founding(profile, &answers),
        Ok(Decision::Join(at)) => match answers.iter().find(|peer| peer.address == at) {
            Some(member) => plan_join(member, facts),
            // A recovered node has invited this one. It is the only voter, so it leads.
            None => Step::Join(at.into()),
        },
        Err(reason) => Step::Wait(reason.to_string()),
    }
}

/// What the answer of a seed means to a node without data at `own_address`.
fn seed_state<'a>(peer: &'a PeerStatus, own_address: &str) -> SeedState<'a> {
    match peer.group_facts() {
        Some(group) => SeedState::Member {
            group,
            lists_this_node: peer.addresses.iter().any(|address| address == own_address),
        },
        None if peer.has_data => SeedState::Stopped,
        None => SeedState::Empty(&peer.initial_members),
    }
}

/// Lists the members of a new group: this node, and those that gave the `answers`.
fn plan_founding(profile: &Profile, answers: &[&PeerStatus]) -> Step {
    let is_encrypted = profile.has_key() || answers.iter().any(|peer| peer.has_key);
    if is_encrypted && let Some(peer) = answers.iter().find(|peer| peer.lacks_key) {
        return Step::Wait(format!("{} {NEEDS_KEY}", peer.address));
    }

    // The members are numbered in the order of their addresses.
    let mut members = vec![RaftMember::voter(profile.address.clone(), profile.disk_id)];
    for peer in answers {
        members.push(RaftMember::voter(peer.address.clone(), peer.disk_id));
    }
    members.sort_unstable_by(|a, b| a.address.cmp(&b.address));
    Step::Found((1..).zip(members).collect())
}

/// Decides whether and where this node asks to join the group of `member`.
fn plan_join(member: &PeerStatus, facts: Option<&MemberFacts>) -> Step {
    if facts.is_some_and(|facts| member.group() == Some(facts.identity.group)) {
        return Step::Wait("this node was added to the group and waits for the leader".into());
    }

    // Ask the leader if one is known. But a single member may have stored an address that only its
    // own machine reaches, so it is asked at the address where it has just answered.
    if member.leader.is_empty() || member.members.len() == 1 {
        Step::Join(member.address.clone())
    } else {
        Step::Join(member.leader.as_str().into())
    }
}
