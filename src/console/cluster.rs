//! The nodes of the cluster.

use askama::Template;
use compact_str::CompactString;
use roster_model::Millis;
use roster_schema::{
    ClusterStatus, ClusterVerdict, HealthState, MemberRole, NoInput, NodeHealth, NodeReport,
    endpoints,
};

use crate::{
    frame::{Frame, Section},
    page_context::{PageContext, PageError, PageResult},
    topology::Topology,
    widgets::{Badge, KeyFigure, Label, Texts, grouped},
};

/// A node in the list.
pub(super) struct NodeRow {
    pub(super) address: CompactString,
    pub(super) is_this: bool,
    pub(super) is_leader: bool,
    pub(super) is_non_voter: bool,
    pub(super) is_healthy: bool,
    pub(super) state: Badge,
    pub(super) role: Label,
    /// What else is to be said of its state.
    pub(super) remark: Option<Label>,
    /// The milliseconds since this node last heard it. `None` for this node, and for one that was
    /// never heard.
    pub(super) last_contact_millis: Option<Millis>,
    /// The number of changes of this node that it has not acknowledged.
    pub(super) pending_changes: usize,
    /// What it says about itself. `None` if it did not answer, or was not asked.
    pub(super) report: Option<NodeReport>,
}

impl NodeRow {
    /// The row of a member of `cluster`. `leader` is the address of the Raft leader.
    fn new(
        context: &PageContext,
        node: &NodeHealth,
        cluster: &ClusterStatus,
        leader: Option<&str>,
    ) -> Self {
        let peer = cluster
            .peers
            .iter()
            .find(|peer| peer.address == node.address);
        let role = cluster.role_of(&node.address, leader);
        let remark = match peer {
            Some(peer) if peer.clock_skewed => Some(context.t("wrong-clock")),
            _ => None,
        };

        Self {
            address: node.address.clone(),
            is_this: node.address == cluster.local_node.address,
            is_leader: role == MemberRole::Leader,
            is_non_voter: role == MemberRole::NonVoter,
            is_healthy: node.state == HealthState::Healthy,
            state: state_badge(context, node.state),
            role: role_label(context, role),
            remark,
            last_contact_millis: peer.and_then(|peer| peer.last_contact_millis),
            pending_changes: peer.map_or(0, |peer| peer.pending_changes),
            report: None,
        }
    }
}

fn role_label(context: &PageContext, role: MemberRole) -> Label {
    match role {
        MemberRole::Leader => context.t("leader"),
        MemberRole::FormerLeader => context.t("former-leader"),
        MemberRole::Follower => context.t("follower"),
        MemberRole::NonVoter => context.t("non-voter"),
    }
}

fn state_badge(context: &PageContext, state: HealthState) -> Badge {
    match state {
        HealthState::Healthy => Badge::good(context.t("healthy")),
        HealthState::Down => Badge::bad(context.t("down")),
        HealthState::Unreachable => Badge::bad(context.t("node-unreachable")),
        HealthState::Untrusted => Badge::bad(context.t("node-untrusted")),
        HealthState::StoreFailed => Badge::bad(context.t("node-store-failed")),
        HealthState::StoreStalled => Badge::bad(context.t("node-store-stalled")),
        HealthState::CutOff => Badge::bad(context.t("node-cut-off")),
        HealthState::Starved => Badge::bad(context.t("node-starved")),
        HealthState::PortBlocked => Badge::bad(context.t("node-port-blocked")),
        HealthState::ReadReplica => Badge::weak(context.t("node-read-replica")),
        HealthState::Suspect => Badge::weak(context.t("suspect")),
        HealthState::Stopping => Badge::weak(context.t("node-stopping")),
        HealthState::Starting => Badge::weak(context.t("node-starting")),
        HealthState::Joining => Badge::weak(context.t("node-joining")),
        HealthState::NoLeader => Badge::weak(context.t("node-no-leader")),
        HealthState::CatchingUp => Badge::weak(context.t("node-catching-up")),
        HealthState::Unknown => Badge::weak(context.t("node-unknown")),
    }
}

/// The nodes, sorted by address, and the Raft leader.
pub(super) struct ClusterSummary {
    pub(super) nodes: Vec<NodeRow>,
    leader: Option<CompactString>,
    /// `None` if the cluster is read-only, which the frame of the page says.
    pub(super) verdict: Option<Badge>,
}

impl ClusterSummary {
    /// Asks the API for the cluster as this node sees it. No other node is asked.
    pub(super) async fn read(context: &PageContext) -> Result<Self, PageError> {
        let cluster = context.ask(endpoints::GET_CLUSTER, &NoInput).await?;
        let health = &cluster.health;
        let count = health.failure_tolerance;
        let verdict = match health.verdict {
            ClusterVerdict::Healthy => Some(Badge::good(context.t_with(
                "cluster-healthy",
                "count",
                count,
            ))),
            ClusterVerdict::Degraded => Some(Badge::weak(context.t_with(
                "cluster-degraded",
                "count",
                count,
            ))),
            ClusterVerdict::NoLeader | ClusterVerdict::NoQuorum => None,
        };

        let leader = health.leader.clone();
        let mut nodes = Vec::new();
        for node in &health.nodes {
            nodes.push(NodeRow::new(context, node, &cluster, leader.as_deref()));
        }
        nodes.sort_unstable_by(|a, b| a.address.cmp(&b.address));
        Ok(Self {
            nodes,
            leader,
            verdict,
        })
    }

    fn reports(&self) -> impl Iterator<Item = &NodeReport> + Clone {
        self.nodes.iter().filter_map(|node| node.report.as_ref())
    }

    /// The key figures of the cluster page.
    fn key_figures(&self, context: &PageContext) -> [KeyFigure; 4] {
        let healthy = self.nodes.iter().filter(|node| node.is_healthy).count();
        let total = self.nodes.len();
        let mut nodes = KeyFigure::text(
            context.t("healthy-nodes"),
            format!("{healthy} / {total}"),
            "#nodes",
        );
        nodes.is_alarming = healthy < total;

        let leader_address = self.leader.as_deref().unwrap_or("–");
        let mut leader = KeyFigure::text(context.t("leader"), leader_address, "");
        leader.is_alarming = self.leader.is_none();

        // Each node has all instances, so a range shows that some node is behind.
        let counts = self.reports().filter_map(|report| report.instance_count);
        let fewest = counts.clone().min().unwrap_or_default();
        let most = counts.max().unwrap_or_default();
        let instances = if fewest == most {
            grouped(most)
        } else {
            format!("{} – {}", grouped(fewest), grouped(most))
        };

        let is_complete = self.reports().count() == self.nodes.len();
        let connections: u64 = self.reports().map(|report| report.connections).sum();
        [
            nodes,
            leader,
            KeyFigure::of_nodes(context.t("connections"), connections, is_complete, ""),
            KeyFigure::text(context.t("instances-on-each"), instances, ""),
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
pub(super) async fn show(context: &PageContext) -> PageResult {
    let (cluster, reports) = tokio::join!(
        ClusterSummary::read(context),
        context.ask(endpoints::LIST_NODES, &NoInput)
    );

    let mut cluster = cluster?;
    for report in reports?.nodes {
        if let Some(node) = cluster
            .nodes
            .iter_mut()
            .find(|node| node.address == report.address)
        {
            node.report = Some(report);
        }
    }

    let page = ClusterPage {
        frame: context.frame(Section::Cluster, context.t("cluster")),
        cluster: &cluster,
        figures: cluster.key_figures(context),
        topology: Topology::new(&cluster.nodes),
        connections: cluster.reports().map(|report| report.connections).sum(),
        applied: cluster
            .reports()
            .filter_map(|report| report.applied_index)
            .max()
            .unwrap_or_default(),
    };
    Ok(page.render()?)
}
