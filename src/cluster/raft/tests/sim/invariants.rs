//! What must hold at every moment:
//! - Nodes that applied the same entries have the same state.
//! - Neither the applied index nor the term of a running node goes back.
//! - No node is fenced without a cause, and its serving policy follows from its facts.
//! - Only a fence makes a node stop serving.
//! - A node that serves has what was committed before it got its directory. A current one also has
//!   what was committed before its start.
//!
//! There may be several leaders in one term: openraft orders leaders by term and then by node id.

use std::collections::BTreeMap;

use openraft::ServerState;
use roster_engine::serving::{Access, DataState, Fence, RaftFacts, ServingPolicy};
use roster_model::{ClusterVersion, StoreState};

use super::{machine::Machine, trace::Trace};
use crate::raft::{error::NotRunning, group::Group, node::RunningRaft};

/// What is visible of a node at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NodeState {
    pub(super) incarnation: u64,
    pub(super) part: &'static str,
    pub(super) id: u64,
    pub(super) term: u64,
    pub(super) leads: bool,
    pub(super) votes: bool,
    /// Whether a change of voters is half done.
    pub(super) joint: bool,
    pub(super) leader: Option<u64>,
    pub(super) applied: u64,
    pub(super) hash: u64,
    pub(super) version: ClusterVersion,
    /// Index of the last purged log entry.
    pub(super) purged: u64,
    pub(super) members: Vec<u64>,
    /// How many members have a vote, as far as this node knows.
    pub(super) voters: usize,
    /// Index of the last log entry.
    pub(super) last: u64,
    /// None while the node is down.
    pub(super) data: Option<DataState>,
    pub(super) fences: Vec<Fence>,
    /// Whether its policy lets it answer from persistent data.
    pub(super) serves: bool,
    /// Whether its policy makes it ready. That needs [`Machine::runs_distro`].
    pub(super) is_ready: bool,
    /// Index of the last entry that readers see, even if Raft does not run.
    pub(super) shown: u64,
}

/// Remembers what was seen so far, and compares it.
pub(super) struct Invariants {
    trace: Trace,
    seen: Vec<NodeState>,
    hashes: BTreeMap<u64, (u64, String)>,
    obligations: BTreeMap<usize, Obligations>,
}

/// What a machine owes, because of what it and the others have shown earlier.
#[derive(Default)]
struct Obligations {
    disk_id: u128,
    incarnation: u64,
    /// The highest index that any node had applied when this machine was last checked.
    committed: u64,
    /// The same when it got its directory.
    committed_before_directory: u64,
    /// The same when its process started.
    committed_before_start: u64,
    /// Whether it has served persistent data from this directory.
    has_served: bool,
}

fn observe(machine: &Machine) -> NodeState {
    let seen = machine.with_group(|group| observe_running(machine, group));
    seen.unwrap_or_else(|| NodeState {
        part: "down",
        ..NodeState::default()
    })
}

fn observe_running(machine: &Machine, group: &Group) -> NodeState {
    let (facts, policy) = (
        group.node.standing().serving.clone(),
        group.node.runtime.policy(),
    );
    check_fences(machine, &facts);
    check_policy(&machine.name, &facts, &policy);

    let in_raft = match group.node.running() {
        Ok(running) => observe_member(&running),
        Err(NotRunning::Starting) => NodeState {
            part: "starting",
            ..NodeState::default()
        },
        Err(cause) => NodeState {
            part: cause.part().into(),
            ..NodeState::default()
        },
    };
    NodeState {
        incarnation: machine.incarnations,
        data: Some(facts.data),
        fences: facts.fences.into_keys().collect(),
        serves: policy.persistent.is_served(),
        is_ready: policy.is_ready,
        shown: group
            .node
            .applied()
            .map_or(0, |shared| shared.current().index()),
        ..in_raft
    }
}

/// Panics at a fence without a cause.
fn check_fences(machine: &Machine, facts: &RaftFacts) {
    for (fence, why) in &facts.fences {
        let has_cause = match fence {
            Fence::Unreadable => facts.store != StoreState::Writable,
            _ => machine.expected_fences.contains(fence),
        };
        assert!(
            has_cause,
            "false alarm at {}: {fence:?}: {why}",
            machine.name
        );
    }
}

/// Panics unless the policy that requests see follows from what the group has found.
fn check_policy(name: &str, facts: &RaftFacts, policy: &ServingPolicy) {
    let has_data = matches!(facts.data, DataState::Stale | DataState::Current);
    let agrees = match &policy.persistent {
        Access::Serve => has_data && facts.fences.is_empty(),
        Access::Wait => !has_data && facts.fences.is_empty(),
        Access::Reject(_) => !facts.fences.is_empty(),
    };
    assert!(agrees, "{name} has {facts:?}, but {policy:?}");

    let is_outside = facts.fences.keys().any(|fence| fence.is_outside());
    if is_outside || facts.data == DataState::Missing {
        let is_closed = !policy.is_ready
            && !policy.ephemeral.is_served()
            && policy.check_new_client().is_err()
            && policy.check_write().is_err();
        assert!(is_closed, "{name} has {facts:?}, but {policy:?}");
    }
}

impl Obligations {
    /// Panics if a node claims more data than it has, or denies data that it has served.
    /// `committed` is the highest index that any node has applied.
    fn check(&mut self, machine: &Machine, seen: &NodeState, committed: u64) {
        // What was applied since the last check may be from after the start.
        let earlier = std::mem::replace(&mut self.committed, committed);
        if self.disk_id != machine.disk_id() {
            self.disk_id = machine.disk_id();
            self.committed_before_directory = earlier;
            self.has_served = false;
        }
        if self.incarnation != machine.incarnations {
            self.incarnation = machine.incarnations;
            self.committed_before_start = earlier;
        }

        let name = &machine.name;
        let owed = match seen.data {
            Some(DataState::Current) => self.committed_before_start,
            Some(DataState::Stale) => self.committed_before_directory,
            // A removed node has given up its identity, and so belongs to no cluster.
            Some(DataState::Missing) if seen.fences.contains(&Fence::Removed) => 0,
            Some(DataState::Missing) => {
                assert!(
                    !self.has_served,
                    "{name} has served, and now misses its data"
                );
                0
            }
            Some(DataState::CatchingUp) | None => 0,
        };
        assert!(seen.shown >= owed, "{name} lacks entry {owed}: {seen:?}");
        // A node whose store has failed serves from memory, so its directory may still be empty.
        self.has_served |= seen.serves && seen.part != "broken";
    }
}

fn observe_member(running: &RunningRaft) -> NodeState {
    let (metrics, applied) = (running.metrics(), running.shared.current());
    NodeState {
        part: "member",
        id: running.identity.id,
        term: metrics.current_term,
        leads: metrics.state == ServerState::Leader,
        votes: metrics
            .membership_config
            .voter_ids()
            .any(|voter| voter == running.identity.id),
        joint: metrics.membership_config.get_joint_config().len() > 1,
        leader: metrics.current_leader,
        applied: applied.meta.last_log_id.map_or(0, |last| last.index),
        version: running.shared.version(),
        hash: applied.state.hash(),
        purged: metrics.purged.map_or(0, |last| last.index),
        members: metrics
            .membership_config
            .nodes()
            .map(|(id, _)| *id)
            .collect(),
        voters: metrics.membership_config.voter_ids().count(),
        last: metrics.last_log_index.unwrap_or_default(),
        ..NodeState::default()
    }
}

impl Invariants {
    pub(super) fn new(trace: Trace) -> Self {
        Self {
            trace,
            seen: Vec::new(),
            hashes: BTreeMap::new(),
            obligations: BTreeMap::new(),
        }
    }

    /// Checks a machine, and returns its state.
    pub(super) fn check(&mut self, node: usize, machine: &Machine) -> NodeState {
        self.seen
            .resize(self.seen.len().max(node + 1), NodeState::default());
        let (seen, name) = (observe(machine), &machine.name);

        let committed = self.hashes.last_key_value().map_or(0, |(index, _)| *index);
        let obligations = self.obligations.entry(node).or_insert_with(|| Obligations {
            committed,
            ..Obligations::default()
        });
        obligations.check(machine, &seen, committed);

        let before = std::mem::replace(&mut self.seen[node], seen.clone());
        if before == seen {
            return seen;
        }
        let is_same_process = before.incarnation == seen.incarnation;
        assert!(
            !(is_same_process && before.serves) || seen.serves || !seen.fences.is_empty(),
            "{name} has stopped serving without a fence: {seen:?}"
        );

        let NodeState {
            part,
            id,
            term,
            leader,
            applied,
            hash,
            data,
            fences,
            is_ready,
            ..
        } = &seen;
        self.trace.note(&format!(
            "{name} {part} {id} T{term} follows {leader:?} shows {applied} {hash:016x} \
             {data:?} {fences:?} ready: {is_ready}"
        ));
        if seen.part == "member"
            && before.part == "member"
            && is_same_process
            && before.id == seen.id
        {
            assert!(
                seen.applied >= before.applied,
                "{name} showed {} and shows {}",
                before.applied,
                seen.applied
            );
            assert!(
                seen.term >= before.term,
                "{name} was in term {} and is in {}",
                before.term,
                seen.term
            );
        }
        if seen.applied > 0 && !machine.has_own_history {
            let (known, who) = self
                .hashes
                .entry(seen.applied)
                .or_insert((seen.hash, name.clone()));
            assert_eq!(
                *known, seen.hash,
                "up to entry {} {who} and {name} show different states",
                seen.applied
            );
        }
        seen
    }
}

#[test]
#[should_panic(expected = "has served, and now misses its data")]
fn a_member_that_has_served_owes_its_data_even_after_its_store_fails() {
    let mut machine = Machine::joining(1, Vec::new());
    let mut obligations = Obligations::default();
    for (part, data) in [
        ("member", DataState::Current),
        ("broken", DataState::Current),
        ("member", DataState::Missing),
    ] {
        let seen = NodeState {
            part,
            data: Some(data),
            serves: data == DataState::Current,
            ..NodeState::default()
        };
        machine.incarnations += 1;
        obligations.check(&machine, &seen, 0);
    }
}
