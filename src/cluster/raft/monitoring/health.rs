//! What the Raft group contributes to the health of a node.

use std::sync::Arc;

use compact_str::CompactString;
use roster_engine::serving::Fence;
use roster_model::{HealthReport, LeaderContact, RaftRole, StoreState};

use super::status::{MemberStatus, Status};
use crate::raft::{node::LocalNode, requests::route::Route};

/// The report of a node with this `status`. `route` is that of its read replica, if it has one.
pub(crate) fn report(node: &LocalNode, status: &Status, route: Option<Route>) -> HealthReport {
    let standing = node.standing();
    let fences = &standing.serving.fences;
    let is_led = status.member.as_ref().is_some_and(MemberStatus::is_led);
    HealthReport {
        store: status.store,
        leader: match &route {
            Some(route) => LeaderContact::Follows(route.leader().clone()),
            None => leader_contact(status),
        },
        is_read_replica: route
            .is_some_and(|route| route.is_relayed() || !is_led || standing.is_store_behind),
        applied: node.applied_index(),
        is_lagging: standing.is_lagging,
        has_joined: node
            .running()
            .is_ok_and(|running| running.facts().has_joined()),
        is_untrusted: fences.keys().any(|fence| *fence != Fence::Unreadable),
        ..HealthReport::default()
    }
}

/// The main addresses of the voters: one set, two while the voters change, and none while the node
/// knows no group.
pub(crate) fn voter_sets(node: &LocalNode) -> Vec<Vec<CompactString>> {
    // Without a store, only the applied state follows the changes of the members.
    let facts = node.running().map(|running| running.facts());
    let members = match (facts, node.applied()) {
        (Ok(facts), _) if !facts.is_stalled() => facts.members,
        (_, Some(shared)) => Arc::new(shared.current().meta.last_membership),
        (_, None) => return Vec::new(),
    };

    let mut sets = Vec::new();
    for ids in members.get_joint_config() {
        let voters = ids.iter().filter_map(|id| members.get_node(id));
        let addresses = voters.map(|voter| {
            if voter.node == node.profile.disk_id {
                node.profile.address.clone()
            } else {
                voter.address.clone()
            }
        });
        sets.push(addresses.collect());
    }
    sets
}

/// The contact that Raft has with the leader.
fn leader_contact(status: &Status) -> LeaderContact {
    // Without a writable store, the role that openraft reports may be outdated.
    let (Some(member), StoreState::Writable) = (&status.member, status.store) else {
        return LeaderContact::None;
    };

    match (member.role, &member.leader) {
        (RaftRole::Leader, _) if member.is_led() => LeaderContact::Leads,
        (RaftRole::Leader, _) if member.quorum_ago.is_some() => LeaderContact::LostQuorum,
        (_, Some(leader)) if member.is_led() => LeaderContact::Follows(leader.into()),
        _ => LeaderContact::None,
    }
}
