//! The nodes of the cluster.

use askama::Template;
use compact_str::CompactString;
use roster_model::Millis;
use roster_schema::{ClusterStatus, NodePhase, NodeReport, PeerNodeStatus, PeerState};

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

/// The nodes, sorted by address, and the Raft leader.
pub(super) struct ClusterSummary {
    pub(super) nodes: Vec<NodeRow>,
    pub(super) leader: Option<String>,
}

impl ClusterSummary {
    /// Asks the API for the cluster as this node sees it. No other node is asked.
    pub(super) async fn read(visit: &Visit) -> Result<Self, PageError> {
        let ClusterStatus {
            node,
            members,
            raft,
        } = visit.ask("/roster/v1/cluster", []).await?;
        let leader = raft.member.and_then(|member| member.leader);
        let row = |address: CompactString, state, phase, is_non_voter| {
            let is_leader = leader.as_deref() == Some(&address);
            NodeRow {
                is_this: address == node.address,
                address,
                is_leader,
                is_non_voter,
                is_up: state == PeerState::Up,
                state: match state {
                    PeerState::Up => Badge::good(visit.t("up")),
                    PeerState::Suspect => Badge::weak(visit.t("suspect")),
                    PeerState::Down => Badge::bad(visit.t("down")),
                },
                role: match (is_leader, is_non_voter) {
                    (true, _) => visit.t("leader"),
                    (_, true) => visit.t("non-voter"),
                    _ => visit.t("follower"),
                },
                remark: match phase {
                    NodePhase::Loading => Some(visit.t("loading")),
                    NodePhase::Leaving => Some(visit.t("leaving")),
                    NodePhase::Serving => None,
                },
                heard: None,
                behind: 0,
                report: None,
            }
        };
        let mut nodes = vec![row(
            node.address.clone(),
            PeerState::Up,
            node.phase,
            node.non_voter,
        )];
        for PeerNodeStatus {
            address,
            state,
            phase,
            non_voter,
            skewed,
            heard,
            behind,
            ..
        } in members
        {
            let row = row(address, state, phase, non_voter);
            let remark = if skewed {
                Some(visit.t("wrong-clock"))
            } else {
                row.remark
            };
            nodes.push(NodeRow {
                remark,
                heard,
                behind,
                ..row
            });
        }
        nodes.sort_by(|a, b| a.address.cmp(&b.address));
        Ok(Self { nodes, leader })
    }

    fn reports(&self) -> impl Iterator<Item = &NodeReport> + Clone {
        self.nodes.iter().filter_map(|node| node.report.as_ref())
    }

    /// The key figures of the cluster page.
    fn key_figures(&self, visit: &Visit) -> [KeyFigure; 4] {
        let up = self.nodes.iter().filter(|node| node.is_up).count();
        let nodes = KeyFigure::text(
            visit.t("nodes-up"),
            format!("{up} / {}", self.nodes.len()),
            "#nodes",
        );
        let leader = KeyFigure::text(visit.t("leader"), self.leader.as_deref().unwrap_or("–"), "");
        let connections: u64 = self.reports().map(|report| report.connections).sum();
        let instances = self.reports().filter_map(|report| report.instances);
        let instances = match (
            instances.clone().min().unwrap_or_default(),
            instances.max().unwrap_or_default(),
        ) {
            (fewest, most) if fewest == most => grouped(most),
            (fewest, most) => format!("{} – {}", grouped(fewest), grouped(most)),
        };
        [
            KeyFigure {
                is_alarming: up < self.nodes.len(),
                ..nodes
            },
            KeyFigure {
                is_alarming: self.leader.is_none(),
                ..leader
            },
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
        visit.ask::<Vec<NodeReport>>("/roster/v1/cluster/nodes", [])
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
