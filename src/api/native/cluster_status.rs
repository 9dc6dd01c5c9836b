//! `GET /roster/v1/cluster`: the members of the cluster, as this node sees them.

use serde::Serialize;
use serde_json::json;

use crate::{
    api::{
        http::{ApiResult, context::Context, json_response},
        native::cluster_admin,
    },
    cluster::raft::Status,
    engine::{
        membership::{Cluster, Peer},
        node::MemberDetail,
    },
    model::{Incarnation, Millis},
    wire::peer::{Phase, Regard},
};

/// Body of the response.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct ClusterBody {
    /// The node that answers.
    node: ThisNode,
    /// The other nodes, sorted by address.
    members: Vec<Member>,
    /// State of the Raft group.
    raft: cluster_admin::RaftGroupBody,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct ThisNode {
    id: String,
    since: Millis,
    address: String,
    phase: &'static str,
}

/// Another node. `heard`, `verified` and `has_all` are milliseconds ago, null for never.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Member {
    address: String,
    /// Null if this node never heard from it.
    id: Option<String>,
    /// Hybrid time of its last start.
    since: Option<Millis>,
    state: &'static str,
    phase: &'static str,
    /// Whether its clock differs from the clock of this node by more than `clock_skew_max`.
    skewed: bool,
    /// Whether this node has a stream to it.
    linked: bool,
    heard: Option<Millis>,
    /// Number of clients that it owns, as far as this node knows.
    owns: usize,
    /// Number of clients whose newest state it has not received from this node yet.
    behind: usize,
    /// When it last reported that it has everything that this node owns.
    verified: Option<Millis>,
    /// When this node last found that it has everything that the member owns.
    has_all: Option<Millis>,
}

fn phase_name(phase: Phase) -> &'static str {
    match phase {
        Phase::Loading => "loading",
        Phase::Serving => "serving",
        Phase::Leaving => "leaving",
    }
}

fn state_name(state: Regard) -> &'static str {
    match state {
        Regard::Up => "up",
        Regard::Suspect => "suspect",
        Regard::Down => "down",
    }
}

impl From<MemberDetail> for Member {
    fn from(detail: MemberDetail) -> Self {
        let MemberDetail { peer, linked, heard, owns, behind, verified, has_all } = detail;
        let Peer { told: _, address, incarnation, state, phase, skewed } = peer;
        Self {
            address: address.into(),
            id: incarnation.map(|life| life.node.to_string()),
            since: incarnation.map(|life| life.since),
            state: state_name(state),
            phase: phase_name(phase),
            skewed,
            linked,
            heard,
            owns,
            behind,
            verified,
            has_all,
        }
    }
}

fn shown(cluster: &Cluster, members: Vec<MemberDetail>, raft: Status) -> ClusterBody {
    let Incarnation { node, since } = cluster.this;
    let address = cluster.address.to_string();
    ClusterBody {
        node: ThisNode { id: node.to_string(), since, address, phase: phase_name(cluster.phase) },
        members: members.into_iter().map(Member::from).collect(),
        raft: raft.into(),
    }
}

pub(crate) async fn show(context: &Context) -> ApiResult {
    let Context { api, .. } = context;
    let members = api.connections.runtime().members();
    Ok(json_response(&json!(shown(&api.cluster(), members, api.group.status()))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::NodeId;

    #[test]
    fn a_member_is_shown_with_all_details() {
        let this = Incarnation { node: NodeId(1), since: 7 };
        let cluster = Cluster { this, address: "n1:1".into(), phase: Phase::Loading, peers: Vec::new() };
        let heard = Peer {
            told: "n2:1".into(),
            address: "n2:1".into(),
            incarnation: Some(Incarnation { node: NodeId(2), since: 9 }),
            state: Regard::Suspect,
            phase: Phase::Leaving,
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
            has_all: None,
        };
        let shown = shown(&cluster, vec![detail(heard, Some(5)), detail(never, None)], Status::default());
        let shown = serde_json::to_value(shown).expect("JSON");
        let id = |last: char| format!("{}{last}", "0".repeat(31));
        assert_eq!(shown["node"], json!({"id": id('1'), "since": 7, "address": "n1:1", "phase": "loading"}));
        assert_eq!(
            shown["members"][0],
            json!({"address": "n2:1", "id": id('2'), "since": 9, "state": "suspect", "phase": "leaving", "skewed": true,
                "linked": true, "heard": 5, "owns": 3, "behind": 2, "verified": 10, "hasAll": null})
        );
        assert_eq!(shown["members"][1]["id"], json!(null));
        assert_eq!(shown["members"][1]["state"], "down");
    }
}
