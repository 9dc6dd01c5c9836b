//! The nodes of the cluster.

use askama::Template;
use compact_str::CompactString;
use roster_model::Millis;
use roster_schema::{
    LocalNodeStatus, NoInput, NodePhase, NodeReport, PeerNodeStatus, PeerState, endpoints,
};

use crate::{
    frame::{Frame, Section},
    topology::Topology,
    visit::{PageError, PageResult, Visit},
    widgets::{Badge, KeyFigure, Label, Texts, grouped},
};

/// A node in the list.
pub(super) struct NodeRow {
    pub(super) address: CompactString,
    pub(super) is_this: bool,
    pub(super) is_leader: bool,
    pub(super) is_non_voter: bool,
    pub(super) is_up: bool,
    pub(super) state: Badge,
    pub(super) role: Label,
    /// What else is to be said of its state.
    pub(super) remark: Option<Label>,
    /// The milliseconds since this node last heard it. `None` for this node, and for one that was
    /// never heard.
    pub(super) heard: Option<Millis>,
    /// The number of changes of this node that it has not acknowledged.
    pub(super) behind: usize,
    /// What it says about itself. `None` if it did not answer, or was not asked.
    pub(super) report: Option<NodeReport>,
}

impl NodeRow {
    /// The row of the node that serves the page. `leader` is the address of the Raft leader.
    fn local(visit: &Visit, node: LocalNodeStatus, leader: Option<&str>) -> Self {
        let is_leader = leader == Some(&node.address);
        Self {
            address: node.address,
            is_this: true,
            is_leader,
            is_non_voter: node.non_voter,
            is_up: true,
            state: Badge::good(visit.t("up")),
            role: role_label(visit, is_leader, node.non_voter),
            remark: phase_remark(visit, node.phase),
            heard: None,
            behind: 0,
            report: None,
        }
    }

    /// The row of another member.
    fn peer(visit: &Visit, peer: PeerNodeStatus, leader: Option<&str>) -> Self {
        let is_leader = leader == Some(&peer.address);
        let state = match peer.state {
            PeerState::Up => Badge::good(visit.t("up")),
            PeerState::Suspect => Badge::weak(visit.t("suspect")),
            PeerState::Down => Badge::bad(visit.t("down")),
        };
        let remark = if peer.skewed {
            Some(visit.t("wrong-clock"))
        } else {
            phase_remark(visit, peer.phase)
        };

        Self {
            address: peer.address,
            is_this: false,
            is_leader,
            is_non_voter: peer.non_voter,
            is_up: peer.state == PeerState::Up,
            state,
            role: role_label(visit, is_leader, peer.non_voter),
            remark,
            heard: peer.heard,
            behind: peer.behind,
            report: None,
        }
    }
}

fn role_label(visit: &Visit, is_leader: bool, is_non_voter: bool) -> Label {
    if is_leader {
        visit.t("leader")
    } else if is_non_voter {
        visit.t("non-voter")
    } else {
        visit.t("follower")
    }
}

fn phase_remark(visit: &Visit, phase: NodePhase) -> Option<Label> {
    match phase {
        NodePhase::Loading => Some(visit.t("loading")),
        NodePhase::Leaving => Some(visit.t("leaving")),
        NodePhase::Serving => None,
    }
}

/// The nodes, sorted by address, and the Raft leader.
pub(super) struct ClusterSummary {
    pub(super) nodes: Vec<NodeRow>,
    pub(super) leader: Option<String>,
}

impl ClusterSummary {
    /// Asks the API for the cluster as this node sees it. No other node is asked.
    pub(super) async fn read(visit: &Visit) -> Result<Self, PageError> {
        let cluster = visit.ask(endpoints::GET_CLUSTER, &NoInput).await?;
        let leader = cluster.raft.member.and_then(|member| member.leader);

        let mut nodes = vec![NodeRow::local(visit, cluster.node, leader.as_deref())];
        for peer in cluster.members {
            nodes.push(NodeRow::peer(visit, peer, leader.as_deref()));
        }
        nodes.sort_unstable_by(|a, b| a.address.cmp(&b.address));
        Ok(Self { nodes, leader })
    }

    fn reports(&self) -> impl Iterator<Item = &NodeReport> + Clone {
        self.nodes.iter().filter_map(|node| node.report.as_ref())
    }

    /// The key figures of the cluster page.
    fn key_figures(&self, visit: &Visit) -> [KeyFigure; 4] {
        let up = self.nodes.iter().filter(|node| node.is_up).count();
        let total = self.nodes.len();
        let mut nodes = KeyFigure::text(visit.t("nodes-up"), format!("{up} / {total}"), "#nodes");
        nodes.is_alarming = up < total;

        let leader_address = self.leader.as_deref().unwrap_or("–");
        let mut leader = KeyFigure::text(visit.t("leader"), leader_address, "");
        leader.is_alarming = self.leader.is_none();

        // Each node has all instances, so a range shows that some node is behind.
        let counts = self.reports().filter_map(|report| report.instances);
        let fewest = counts.clone().min().unwrap_or_default();
        let most = counts.max().unwrap_or_default();
        let instances = if fewest == most {
            grouped(most)
        } else {
            format!("{} – {}", grouped(fewest), grouped(most))
        };

        let connections: u64 = self.reports().map(|report| report.connections).sum();
        [
            nodes,
            leader,
            KeyFigure::text(visit.t("connections"), grouped(connections), ""),
            KeyFigure::text(visit.t("instances-on-each"), instances, ""),
        ]
    }
}

#[derive(Template)]
#[template(path = "cluster.html")]
struct ClusterPage<'a> {
    frame: Frame<'a>,
    cluster: &'a ClusterSummary,
    figures: [KeyFigure; 4],
    topology: Topology<'a>,
    /// The connections of all nodes together.
    connections: u64,
    /// The highest index that a node has applied.
    applied: u64,
}

/// `GET /console/cluster`: the members and the Raft leader as this node sees them, and what each
/// node says about itself.
pub(super) async fn show(visit: &Visit) -> PageResult {
    let (cluster, reports) = tokio::join!(
        ClusterSummary::read(visit),
        visit.ask(endpoints::LIST_NODES, &NoInput)
    );

    let mut cluster = cluster?;
    for report in reports? {
        if let Some(node) = cluster
            .nodes
            .iter_mut()
            .find(|node| node.address == report.address)
        {
            node.report = Some(report);
        }
    }

    let page = ClusterPage {
        frame: visit.frame(Section::Cluster, visit.t("cluster")),
        cluster: &cluster,
        figures: cluster.key_figures(visit),
        topology: Topology::new(&cluster.nodes),
        connections: cluster.reports().map(|report| report.connections).sum(),
        applied: cluster
            .reports()
            .filter_map(|report| report.applied)
            .max()
            .unwrap_or_default(),
    };
    Ok(page.render()?)
}
