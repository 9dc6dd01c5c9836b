//! The nodes of the cluster.

use askama::Template;
use roster_model::Millis;
use serde::Deserialize;

use crate::{
    frame::{Frame, Section, duration, grouped},
    texts::Texts,
    visit::{PageError, PageResult, Visit},
};

/// The cluster, as the API returns it.
#[derive(Deserialize)]
struct ClusterStatusView {
    node: LocalNodeView,
    members: Vec<PeerView>,
    raft: RaftView,
}

#[derive(Deserialize)]
struct LocalNodeView {
    address: String,
    phase: String,
    #[serde(rename = "nonVoter")]
    is_non_voter: bool,
}

#[derive(Deserialize)]
struct PeerView {
    address: String,
    state: String,
    phase: String,
    #[serde(rename = "nonVoter")]
    is_non_voter: bool,
    skewed: bool,
    heard: Option<Millis>,
    behind: usize,
}

/// The Raft group. Some members are missing while this node is not part of it.
#[derive(Deserialize)]
struct RaftView {
    leader: Option<String>,
    applied: Option<usize>,
}

/// A node in the list.
pub(super) struct NodeRow {
    pub(super) address: String,
    pub(super) is_this: bool,
    pub(super) is_leader: bool,
    pub(super) is_non_voter: bool,
    /// The state in a word, and the class of its color.
    pub(super) state: (&'static str, &'static str),
    /// What else is to be said of its state.
    pub(super) remark: &'static str,
    pub(super) heard: String,
    pub(super) behind: usize,
}

/// The nodes, and the state of Raft.
pub(super) struct ClusterSummary {
    pub(super) nodes: Vec<NodeRow>,
    pub(super) leader: Option<String>,
    pub(super) applied: String,
}

/// The note beside the state of a node: a wrong clock, or else that it is loading or leaving. Empty otherwise.
fn remark(text: &Texts, phase: &str, skewed: bool) -> &'static str {
    match phase {
        _ if skewed => text.wrong_clock,
        "loading" => text.loading,
        "leaving" => text.leaving,
        _ => "",
    }
}

/// The table row for another member, in the language of the page.
fn row(text: &Texts, member: PeerView, leader: Option<&str>) -> NodeRow {
    let state = match member.state.as_str() {
        "up" => (text.up, "good"),
        "suspect" => (text.suspect, "weak"),
        _ => (text.down, "bad"),
    };
    let heard = member.heard.map(|millis| format!("{} {}", duration(text, millis), text.ago));
    NodeRow {
        is_this: false,
        is_leader: leader == Some(&member.address),
        is_non_voter: member.is_non_voter,
        state,
        remark: remark(text, &member.phase, member.skewed),
        heard: heard.unwrap_or_else(|| text.never.to_owned()),
        behind: member.behind,
        address: member.address,
    }
}

impl ClusterSummary {
    /// Asks the API for the cluster as this node sees it: the Raft leader, and a row for each node including this node,
    /// sorted by address.
    pub(super) async fn read(visit: &Visit) -> Result<Self, PageError> {
        let ClusterStatusView { node, members, raft } = visit.ask("/roster/v1/cluster", []).await?;
        let text = visit.text;
        let leader = raft.leader.as_deref();
        let own = NodeRow {
            is_this: true,
            is_leader: leader == Some(&node.address),
            is_non_voter: node.is_non_voter,
            state: (text.up, "good"),
            remark: remark(text, &node.phase, false),
            heard: String::new(),
            behind: 0,
            address: node.address,
        };
        let mut nodes: Vec<NodeRow> =
            members.into_iter().map(|member| row(text, member, leader)).chain([own]).collect();
        nodes.sort_by(|a, b| a.address.cmp(&b.address));
        Ok(Self { nodes, applied: grouped(raft.applied.unwrap_or_default()), leader: raft.leader })
    }
}

#[derive(Template)]
#[template(path = "cluster.html")]
struct ClusterPage<'a> {
    frame: Frame<'a>,
    cluster: ClusterSummary,
}

/// `GET /console/cluster`: the members and the Raft leader, as this node sees them.
pub(super) async fn show(visit: &Visit) -> PageResult {
    let cluster = ClusterSummary::read(visit).await?;
    Ok(ClusterPage { frame: visit.frame(Section::Cluster, visit.text.cluster), cluster }.render()?)
}
