//! The members of the cluster: as this node sees them, and what each says about itself.

use roster_api::http::{ApiResult, context::Context};
use roster_cluster::raft::{KnownMember, MemberStatus, Status};
use roster_engine::{
    membership::{Cluster, Peer},
    node::MemberDetail,
};
use roster_model::{ClusterVersion, Incarnation};
use roster_schema::{
    ClusterHealth, ClusterStatus, LocalNodeStatus, NoInput, NodeList, NodePhase, PeerNodeStatus,
    PeerState, RaftGroupStatus, RaftMemberEntry, RaftMemberStatus, RaftProblem,
};
use roster_wire::peer::{MemberState, Phase};

fn node_phase(phase: Phase) -> NodePhase {
    match phase {
        Phase::Loading => NodePhase::Loading,
        Phase::Serving => NodePhase::Serving,
        Phase::Leaving => NodePhase::Leaving,
    }
}

fn peer_status(detail: MemberDetail) -> PeerNodeStatus {
    let Peer {
        address,
        incarnation,
        state,
        phase,
        suffrage,
        skewed,
        ..
    } = detail.peer;

    PeerNodeStatus {
        address,
        id: incarnation.map(|incarnation| incarnation.node.to_string()),
        since: incarnation.map(|incarnation| incarnation.since),
        state: match state {
            MemberState::Up => PeerState::Up,
            MemberState::Suspect => PeerState::Suspect,
            MemberState::Down => PeerState::Down,
        },
        phase: node_phase(phase),
        non_voter: suffrage.is_non_voter(),
        skewed,
        linked: detail.linked,
        heard: detail.heard,
        owns: detail.owns,
        behind: detail.behind,
        verified: detail.verified,
        has_all: detail.replicas_verified,
    }
}

fn raft_member_entry(member: KnownMember) -> RaftMemberEntry {
    RaftMemberEntry {
        id: member.id,
        address: member.address,
        node: member.node.to_string(),
        votes: member.votes,
        non_voter: member.suffrage.is_non_voter(),
        matched: member.matched,
    }
}

fn raft_member_status(status: MemberStatus) -> RaftMemberStatus {
    RaftMemberStatus {
        group: format!("{:032x}", status.group),
        id: status.id,
        role: status.role,
        term: status.term,
        leader: status.leader,
        quorum_ago: status.quorum_ago,
        leader_ago: status.leader_ago,
        last: status.last,
        committed: status.committed,
        applied: status.applied,
        snapshot: status.snapshot,
        purged: status.purged,
        hash: format!("{:016x}", status.hash),
        pairs: status.pairs,
        version: Some(status.version.0),
        voters: status.members.into_iter().map(raft_member_entry).collect(),
    }
}

fn raft_group_status(status: Status) -> RaftGroupStatus {
    let problems = status.problems.iter().map(|problem| RaftProblem {
        kind: problem.kind(),
        text: problem.to_string(),
    });
    RaftGroupStatus {
        part: status.part,
        why: Some(status.why).filter(|why| !why.is_empty()),
        problems: problems.collect(),
        member: status.member.map(raft_member_status),
    }
}

/// The status of this node, of the other members and of the Raft group.
fn cluster_status(
    cluster: &Cluster,
    members: Vec<MemberDetail>,
    raft: Status,
    health: ClusterHealth,
) -> ClusterStatus {
    let Incarnation { node, since } = cluster.this;
    ClusterStatus {
        health,
        node: LocalNodeStatus {
            id: node.to_string(),
            since,
            address: cluster.address.clone(),
            phase: node_phase(cluster.phase),
            non_voter: cluster.suffrage.is_non_voter(),
            newest_version: Some(ClusterVersion::NEWEST.0),
        },
        members: members.into_iter().map(peer_status).collect(),
        raft: raft_group_status(raft),
    }
}

/// `GET /roster/v1/cluster`: the members and the Raft group, as this node sees them.
pub(crate) async fn show(context: &Context, _: NoInput) -> ApiResult<ClusterStatus> {
    let Context { api, .. } = context;
    let members = api.connections.runtime().members();
    let health = api.health();
    let raft = api.group_status(&health);
    Ok(cluster_status(&api.cluster(), members, raft, health))
}

/// `GET /roster/v1/cluster/nodes`: the version, the load and the progress of each node that
/// answers.
pub(crate) async fn nodes(context: &Context, _: NoInput) -> ApiResult<NodeList> {
    let nodes = context.api.node_reports().await;
    Ok(NodeList { nodes })
}

#[cfg(test)]
mod tests {
    use roster_model::{NodeId, Suffrage};
    use serde_json::json;

    use super::*;

    #[test]
    fn a_member_is_shown_with_all_details() {
        let this = Incarnation {
            node: NodeId(1),
            since: 7,
        };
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
            incarnation: Some(Incarnation {
                node: NodeId(2),
                since: 9,
            }),
            state: MemberState::Suspect,
            phase: Phase::Leaving,
            suffrage: Suffrage::NonVoter,
            skewed: true,
            lacks_data: false,
        };
        let never = Peer {
            phase: Phase::Serving,
            ..Peer::unheard("n3:1".into())
        };
        let detail = |peer, heard| MemberDetail {
            peer,
            linked: true,
            heard,
            owns: 3,
            behind: 2,
            verified: Some(10),
            ..MemberDetail::default()
        };
        let shown = json!(cluster_status(
            &cluster,
            vec![detail(heard, Some(5)), detail(never, None)],
            Status::default(),
            ClusterHealth::default()
        ));
        let id = |last: char| format!("{}{last}", "0".repeat(31));
        assert_eq!(
            shown["node"],
            json!({"id": id('1'), "since": 7, "address": "n1:1", "phase": "loading",
            "nonVoter": false, "newestVersion": ClusterVersion::NEWEST})
        );
        assert_eq!(
            shown["members"][0],
            json!({"address": "n2:1", "id": id('2'), "since": 9, "state": "suspect",
                "phase": "leaving", "skewed": true, "nonVoter": true, "linked": true, "heard": 5,
                "owns": 3, "behind": 2, "verified": 10, "hasAll": null})
        );
        assert_eq!(shown["members"][1]["id"], json!(null));
        assert_eq!(shown["members"][1]["state"], "down");
    }
}
