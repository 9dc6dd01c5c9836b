//! The members of the cluster: as this node sees them, and what each says about itself.

use roster_api::http::{ApiResult, context::Context};
use roster_cluster::raft::{KnownMember, MemberStatus, Status};
use roster_engine::{
    membership::{Cluster, Peer},
    node::MemberDetail,
};
use roster_model::{ClusterVersion, Incarnation};
use roster_schema::{
    ClusterHealth, ClusterStatus, LocalNodeStatus, MemberSuffrage, NoInput, NodeList, NodePhase,
    PeerNodeStatus, PeerState, RaftGroupStatus, RaftMemberEntry, RaftMemberStatus, RaftProblem,
};
use roster_wire::peer::{MemberState, Phase};

fn node_phase(phase: Phase) -> NodePhase {
    match phase {
        Phase::Loading => NodePhase::Starting,
        Phase::Serving => NodePhase::Serving,
        Phase::Leaving => NodePhase::Stopping,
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
        incarnation: incarnation.map(|incarnation| incarnation.since),
        state: match state {
            MemberState::Up => PeerState::Up,
            MemberState::Suspect => PeerState::Suspect,
            MemberState::Down => PeerState::Down,
        },
        phase: node_phase(phase),
        suffrage: suffrage.into(),
        clock_skewed: skewed,
        connected: detail.linked,
        last_contact_millis: detail.heard,
        owned_publications: detail.owns,
        pending_changes: detail.behind,
        outbound_sync_age_millis: detail.verified,
        inbound_sync_age_millis: detail.replicas_verified,
    }
}

fn raft_member_entry(member: KnownMember) -> RaftMemberEntry {
    let suffrage = if member.suffrage.is_voter() && !member.votes {
        MemberSuffrage::Learner
    } else {
        member.suffrage.into()
    };

    RaftMemberEntry {
        member_id: member.id,
        address: member.address,
        store_id: member.node.to_string(),
        suffrage,
        match_index: member.matched,
    }
}

fn raft_member_status(status: MemberStatus) -> RaftMemberStatus {
    RaftMemberStatus {
        cluster_id: format!("{:032x}", status.group),
        member_id: status.id,
        role: status.role,
        term: status.term,
        leader: status.leader,
        last_quorum_ack_millis: status.quorum_ago,
        last_leader_contact_millis: status.leader_ago,
        last_log_index: status.last,
        commit_index: status.committed,
        applied_index: status.applied,
        snapshot_index: status.snapshot,
        purged_index: status.purged,
        state_hash: format!("{:016x}", status.hash),
        keys: status.pairs,
        cluster_version: Some(status.version.0),
        members: status.members.into_iter().map(raft_member_entry).collect(),
    }
}

fn raft_group_status(status: Status) -> RaftGroupStatus {
    let problems = status.problems.iter().map(|problem| RaftProblem {
        kind: problem.kind(),
        message: problem.to_string(),
    });
    RaftGroupStatus {
        state: status.part,
        message: Some(status.why).filter(|why| !why.is_empty()),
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
        local_node: LocalNodeStatus {
            id: node.to_string(),
            incarnation: since,
            address: cluster.address.clone(),
            phase: node_phase(cluster.phase),
            suffrage: cluster.suffrage.into(),
            max_cluster_version: Some(ClusterVersion::NEWEST.0),
        },
        peers: members.into_iter().map(peer_status).collect(),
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
            ..Peer::from_address("n3:1".into())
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
            shown["localNode"],
            json!({"id": id('1'), "incarnation": 7, "address": "n1:1", "phase": "starting",
            "suffrage": "voter", "maxClusterVersion": ClusterVersion::NEWEST})
        );
        assert_eq!(
            shown["peers"][0],
            json!({"address": "n2:1", "id": id('2'), "incarnation": 9, "state": "suspect",
                "phase": "stopping", "clockSkewed": true, "suffrage": "non-voter",
                "connected": true, "lastContactMillis": 5, "ownedPublications": 3,
                "pendingChanges": 2, "outboundSyncAgeMillis": 10, "inboundSyncAgeMillis": null})
        );
        assert_eq!(shown["peers"][1]["id"], json!(null));
        assert_eq!(shown["peers"][1]["state"], "down");
    }

    #[test]
    fn a_voter_is_a_learner_until_it_votes() {
        for (suffrage, votes, expected) in [
            (Suffrage::Voter, true, "voter"),
            (Suffrage::Voter, false, "learner"),
            (Suffrage::NonVoter, false, "non-voter"),
        ] {
            let entry = raft_member_entry(KnownMember {
                id: 1,
                address: "n1:1".into(),
                node: NodeId(1),
                votes,
                suffrage,
                matched: None,
            });
            assert_eq!(json!(entry)["suffrage"], expected);
        }
    }
}
