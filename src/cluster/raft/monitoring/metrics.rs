//! The metrics of the raft group.

use std::time::Duration;

use metrics::{counter, gauge, histogram};
use roster_engine::node::Reply;
use roster_model::{ProblemKind, RaftPart, RaftRole, Suffrage};
use roster_runtime::metrics::names;
use strum::VariantArray;

use crate::raft::{GroupError, KnownMember, Status};

/// Sets the gauges that describe the state of the group.
pub fn publish_metrics(status: &Status) {
    for part in RaftPart::VARIANTS {
        let name: &str = part.into();
        gauge!(names::RAFT_PART, "part" => name).set(flag(status.part == *part));
    }
    for kind in ProblemKind::known() {
        let has_problem = status.problems.iter().any(|problem| problem.kind() == kind);
        gauge!(names::RAFT_PROBLEM, "kind" => kind.name()).set(flag(has_problem));
    }

    // A node on which Raft does not run reports zeros.
    let this_node = status.member.clone().unwrap_or_default();
    let has_leader = this_node.is_led();
    gauge!(names::RAFT_LEADER).set(flag(this_node.role == RaftRole::Leader && has_leader));
    gauge!(names::RAFT_HAS_LEADER).set(flag(has_leader));
    gauge!(names::RAFT_TERM).set(this_node.term as f64);

    let indexes = [
        ("last", this_node.last),
        ("committed", this_node.committed),
        ("applied", this_node.applied),
        ("snapshot", this_node.snapshot),
        ("purged", this_node.purged),
    ];
    for (up_to, index) in indexes {
        gauge!(names::RAFT_INDEX, "up_to" => up_to).set(index.unwrap_or_default() as f64);
    }

    for votes in ["yes", "no", "non-voter"] {
        let count = this_node
            .members
            .iter()
            .filter(|member| votes_label(member) == votes)
            .count();
        gauge!(names::RAFT_MEMBERS, "votes" => votes).set(count as f64);
    }

    gauge!(names::RAFT_PAIRS).set(this_node.pairs as f64);
    gauge!(names::CLUSTER_VERSION).set(f64::from(this_node.version.0));
    if let Some(age) = status.backup_age {
        gauge!(names::BACKUP_AGE).set(Duration::from_millis(age).as_secs_f64());
    }
    // A gauge is a double: it holds 32 bits of the hash exactly, but not 64.
    gauge!(names::RAFT_HASH).set((this_node.hash >> 32) as f64);
}

/// The value of a gauge that says yes or no.
fn flag(on: bool) -> f64 {
    f64::from(u8::from(on))
}

/// Whether a member votes. "no" is for one that gets its vote when it has caught up.
fn votes_label(member: &KnownMember) -> &'static str {
    match member.suffrage {
        Suffrage::NonVoter => "non-voter",
        Suffrage::Voter if member.votes => "yes",
        Suffrage::Voter => "no",
    }
}

/// Counts one proposal that a caller made through this node, and how long it took.
pub(crate) fn proposed(result: &Result<Reply, GroupError>, took: Duration) {
    let result = match result {
        Ok(_) => "committed",
        Err(GroupError::Rejected(_)) => "rejected",
        Err(GroupError::Unavailable(_)) => "unavailable",
        Err(GroupError::Unknown(_)) => "unknown",
        Err(GroupError::Busy) => "busy",
    };
    counter!(names::PROPOSALS, "result" => result).increment(1);
    histogram!(names::PROPOSAL_DELAY).record(took.as_secs_f64());
}
