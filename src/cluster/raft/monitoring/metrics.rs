//! The metrics of the raft group.

use std::time::Duration;

use roster_engine::node::Reply;
use roster_model::{ProblemKind, RaftPart, RaftRole, Suffrage};
use roster_runtime::metrics::{Meter, names};
use strum::VariantArray;

use super::status::{KnownMember, Status};
use crate::raft::error::GroupError;

/// Sets the gauges that describe the state of the group.
pub fn publish_metrics(meter: &Meter, status: &Status) {
    for part in RaftPart::VARIANTS {
        let name: &str = part.into();
        meter
            .gauge(names::RAFT_STATE, &[("state", name)])
            .set(flag(status.part == *part));
    }
    for kind in ProblemKind::known() {
        let has_problem = status.problems.iter().any(|problem| problem.kind() == kind);
        meter
            .gauge(names::RAFT_PROBLEM, &[("kind", kind.name())])
            .set(flag(has_problem));
    }

    // A node on which Raft does not run reports zeros.
    let this_node = status.member.clone().unwrap_or_default();
    let has_leader = this_node.is_led();
    meter
        .gauge(names::RAFT_IS_LEADER, &[])
        .set(flag(this_node.role == RaftRole::Leader && has_leader));
    meter
        .gauge(names::RAFT_HAS_LEADER, &[])
        .set(flag(has_leader));
    meter
        .gauge(names::RAFT_TERM, &[])
        .set(this_node.term as f64);

    let indexes = [
        (names::RAFT_LAST_LOG_INDEX, this_node.last),
        (names::RAFT_COMMIT_INDEX, this_node.committed),
        (names::RAFT_APPLIED_INDEX, this_node.applied),
        (names::RAFT_SNAPSHOT_INDEX, this_node.snapshot),
        (names::RAFT_PURGED_INDEX, this_node.purged),
    ];
    for (name, index) in indexes {
        meter.gauge(name, &[]).set(index.unwrap_or_default() as f64);
    }

    for suffrage in ["voter", "learner", "non-voter"] {
        let count = this_node
            .members
            .iter()
            .filter(|member| suffrage_label(member) == suffrage)
            .count();
        meter
            .gauge(names::RAFT_MEMBERS, &[("suffrage", suffrage)])
            .set(count as f64);
    }

    meter
        .gauge(names::RAFT_KEYS, &[])
        .set(this_node.pairs as f64);
    meter
        .gauge(names::CLUSTER_VERSION, &[])
        .set(f64::from(this_node.version.0));
    if let Some(at) = status.last_backup_at {
        meter
            .gauge(names::BACKUP_LAST_SUCCESS, &[])
            .set(Duration::from_millis(at).as_secs_f64());
    }
    // A gauge is a double: it holds 32 bits of the hash exactly, but not 64.
    meter
        .gauge(names::RAFT_HASH, &[])
        .set((this_node.hash >> 32) as f64);
}

/// The value of a gauge that says yes or no.
fn flag(on: bool) -> f64 {
    f64::from(u8::from(on))
}

/// Whether a member votes. A learner gets its vote when it has caught up.
fn suffrage_label(member: &KnownMember) -> &'static str {
    match member.suffrage {
        Suffrage::NonVoter => "non-voter",
        Suffrage::Voter if member.votes => "voter",
        Suffrage::Voter => "learner",
    }
}

/// Counts one proposal that a caller made through this node, and how long it took.
pub(crate) fn proposed(meter: &Meter, result: &Result<Reply, GroupError>, took: Duration) {
    let result = match result {
        Ok(_) => "committed",
        Err(GroupError::Rejected(_) | GroupError::Conflict(_) | GroupError::NoMember(_)) => {
            "rejected"
        }
        Err(GroupError::Unavailable(_)) => "unavailable",
        Err(GroupError::Unknown(_) | GroupError::Partial { .. }) => "unknown",
        Err(GroupError::Busy) => "busy",
    };
    meter
        .counter(names::RAFT_PROPOSALS, &[("result", result)])
        .increment(1);
    meter
        .histogram(names::RAFT_PROPOSAL_DURATION)
        .record(took.as_secs_f64());
}
