//! What must hold at every moment: nodes that applied the same entries have the same state, and
//! neither the applied index nor the term of a running node goes back.
//!
//! There may be several leaders in one term: openraft orders leaders by term and then by node id.

use std::collections::BTreeMap;

use openraft::ServerState;
use roster_model::ClusterVersion;

use super::{machine::Machine, trace::Trace};
use roster_engine::serving::Fence;

use crate::raft::{GroupProblem, error::NotRunning, group::RunningRaft};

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
}

/// Remembers what was seen so far, and compares it.
pub(super) struct Invariants {
    trace: Trace,
    seen: Vec<NodeState>,
    hashes: BTreeMap<u64, (u64, String)>,
}

fn observe(machine: &Machine) -> NodeState {
    let Some(group) = machine.group.upgrade() else {
        return NodeState {
            part: "down",
            ..NodeState::default()
        };
    };
    let fences = group.diagnosis.facts().fences;
    let is_alarmed = fences
        .keys()
        .any(|fence| !matches!(fence, Fence::Removed | Fence::Unreadable));
    assert!(
        !is_alarmed,
        "{} distrusts its data, although all disks keep their promises",
        machine.name
    );
    let seen = NodeState {
        incarnation: machine.incarnations,
        ..NodeState::default()
    };
    let part = match group.running() {
        Ok(running) => return observe_member(&running, machine.incarnations),
        Err(NotRunning::Starting) => "starting",
        Err(cause) => cause.part().into(),
    };
    NodeState { part, ..seen }
}

fn observe_member(running: &RunningRaft, incarnation: u64) -> NodeState {
    let (metrics, applied) = (running.metrics(), running.shared.current());
    NodeState {
        incarnation,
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
    }
}

impl Invariants {
    pub(super) fn new(trace: Trace) -> Self {
        Self {
            trace,
            seen: Vec::new(),
            hashes: BTreeMap::new(),
        }
    }

    /// Checks a machine, and returns its state.
    pub(super) fn check(&mut self, node: usize, machine: &Machine) -> NodeState {
        self.seen
            .resize(self.seen.len().max(node + 1), NodeState::default());
        let (seen, name) = (observe(machine), &machine.name);
        let before = std::mem::replace(&mut self.seen[node], seen.clone());
        if before == seen {
            return seen;
        }
        let NodeState {
            part,
            id,
            term,
            leader,
            applied,
            hash,
            ..
        } = &seen;
        self.trace.note(&format!(
            "{name} {part} {id} T{term} follows {leader:?} shows {applied} {hash:016x}"
        ));
        if seen.part == "member"
            && before.part == "member"
            && before.incarnation == seen.incarnation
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
        if seen.applied > 0 {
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
