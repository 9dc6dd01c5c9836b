//! `GET /roster/v1/cluster`: the members of the cluster, as this node sees them.

use roster_cluster::raft::{KnownMember, Status};
use roster_engine::{
    membership::{Cluster, Peer},
    node::MemberDetail,
};
use roster_model::{ClusterVersion, Incarnation};
use roster_wire::peer::{MemberState, Phase};
use serde_json::{Value, json};

use crate::http::{ApiResult, context::Context, json_response};

fn phase_name(phase: Phase) -> &'static str {
    match phase {
        Phase::Loading => "loading",
        Phase::Serving => "serving",
        Phase::Leaving => "leaving",
    }
}

fn state_name(state: MemberState) -> &'static str {
    match state {
        MemberState::Up => "up",
        MemberState::Suspect => "suspect",
        MemberState::Down => "down",
    }
}

/// The status of another node as JSON. [`MemberDetail`] describes the fields.
fn member(detail: MemberDetail) -> Value {
    let Peer { address, incarnation, state, phase, suffrage, skewed, .. } = detail.peer;
    json!({
        "address": address,
        "id": incarnation.map(|incarnation| incarnation.node.to_string()),
        "since": incarnation.map(|incarnation| incarnation.since),
        "state": state_name(state),
        "phase": phase_name(phase),
        "nonVoter": suffrage.is_non_voter(),
        "skewed": skewed,
        "linked": detail.linked,
        "heard": detail.heard,
        "owns": detail.owns,
        "behind": detail.behind,
        "verified": detail.verified,
        "hasAll": detail.replicas_verified,
    })
}

/// The status of the Raft group as JSON. Most fields are missing while this node is not part of the group.
fn raft_group(Status { part, why, member, problems }: Status) -> Value {
    let voter = |KnownMember { id, address, node, votes, suffrage, matched }| {
        json!({"id": id, "address": address, "node": node.to_string(), "votes": votes,
            "nonVoter": suffrage.is_non_voter(), "matched": matched})
    };
    let mut group = member.map_or(json!({}), |status| {
        json!({
            "group": format!("{:032x}", status.group),
            "id": status.id,
            "role": status.role,
            "term": status.term,
            "leader": status.leader,
            "quorumAgo": status.quorum_ago,
            "leaderAgo": status.leader_ago,
            "last": status.last,
            "committed": status.committed,
            "applied": status.applied,
            "snapshot": status.snapshot,
            "purged": status.purged,
            "hash": format!("{:016x}", status.hash),
            "pairs": status.pairs,
            "version": status.version,
            "voters": status.members.into_iter().map(voter).collect::<Value>(),
        })
    });
    group["part"] = part.into();
    if !problems.is_empty() {
        group["problems"] =
            problems.iter().map(|problem| json!({"kind": problem.kind(), "text": problem.to_string()})).collect();
    }
    if !why.is_empty() {
        group["why"] = why.into();
    }
    group
}

/// The cluster status as JSON: this node, the other members and the Raft group.
fn to_json(cluster: &Cluster, members: Vec<MemberDetail>, raft: Status) -> Value {
    let Incarnation { node, since } = cluster.this;
    json!({
        "node": {"id": node.to_string(), "since": since, "address": cluster.address, "phase": phase_name(cluster.phase),
            "nonVoter": cluster.suffrage.is_non_voter(), "newestVersion": ClusterVersion::NEWEST},
        "members": members.into_iter().map(member).collect::<Value>(),
        "raft": raft_group(raft),
    })
}

/// `GET /roster/v1/cluster`: the members and the Raft group, as this node sees them.
pub(crate) async fn show(context: &Context) -> ApiResult {
    let Context { api, .. } = context;
    let members = api.connections.runtime().members();
    Ok(json_response(&to_json(&api.cluster(), members, api.group.status())))
}

#[cfg(test)]
mod tests {
    use roster_model::{NodeId, Suffrage};

    use super::*;

    #[test]
    fn a_member_is_shown_with_all_details() {
        let this = Incarnation { node: NodeId(1), since: 7 };
        let cluster = Cluster {
            this,
            address: "n1:1".into(),
            phase: Phase::Loading,
            suffrage: Suffrage::Voter,
            peers: Vec::new(),
        };
        let heard = Peer {
            listed_address: "n2:1".into(),
            address: "n2:1".into(),
            incarnation: Some(Incarnation { node: NodeId(2), since: 9 }),
            state: MemberState::Suspect,
            phase: Phase::Leaving,
            suffrage: Suffrage::NonVoter,
            skewed: true,
        };
        let never = Peer { phase: Phase::Serving, ..Peer::unheard("n3:1".into()) };
        let detail = |peer, heard| MemberDetail {
            peer,
            linked: true,
            heard,
            owns: 3,
            behind: 2,
            verified: Some(10),
            replicas_verified: None,
        };
        let shown = to_json(&cluster, vec![detail(heard, Some(5)), detail(never, None)], Status::default());
        let id = |last: char| format!("{}{last}", "0".repeat(31));
        assert_eq!(
            shown["node"],
            json!({"id": id('1'), "since": 7, "address": "n1:1", "phase": "loading",
            "nonVoter": false, "newestVersion": ClusterVersion::NEWEST})
        );
        assert_eq!(
            shown["members"][0],
            json!({"address": "n2:1", "id": id('2'), "since": 9, "state": "suspect", "phase": "leaving", "skewed": true,
                "nonVoter": true, "linked": true, "heard": 5, "owns": 3, "behind": 2, "verified": 10, "hasAll": null})
        );
        assert_eq!(shown["members"][1]["id"], json!(null));
        assert_eq!(shown["members"][1]["state"], "down");
    }
}
