//! The picture of the cluster: the nodes on an ellipse, and a line between each pair that shows who
//! reaches whom.

use std::f64::consts::{PI, TAU};

use crate::cluster::NodeRow;

/// The width of the picture, in pixels.
const WIDTH: i32 = 900;
/// Room above and below the ellipse, for the nodes and their labels.
const MARGIN: i32 = 78;

/// A node, and where it is drawn.
pub(super) struct PlacedNode<'a> {
    pub(super) node: &'a NodeRow,
    pub(super) x: i32,
    pub(super) y: i32,
    /// Whether its label is above it. That keeps labels outside of the ellipse, away from the
    /// lines.
    pub(super) is_label_above: bool,
}

/// The line between two nodes.
pub(super) struct TopologyEdge {
    /// The SVG path. If only one node hears the other, it leads from the sender to the receiver.
    pub(super) path: String,
    /// The CSS class: `good` if both hear each other, `weak` if only one does, and `bad` if neither
    /// is known to.
    pub(super) color: &'static str,
}

/// The layout of the picture.
pub(super) struct Topology<'a> {
    pub(super) width: i32,
    pub(super) height: i32,
    pub(super) nodes: Vec<PlacedNode<'a>>,
    pub(super) edges: Vec<TopologyEdge>,
}

/// Whether `receiver` says that it gets the heartbeats of `sender`.
fn hears(receiver: &NodeRow, sender: &NodeRow) -> bool {
    receiver.report.as_ref().is_some_and(|report| {
        !report
            .unreachable
            .iter()
            .any(|address| *address == sender.address)
    })
}

/// The curve on which the nodes stand. Its radii are in pixels.
#[derive(Default)]
struct Ellipse {
    radius_x: f64,
    radius_y: f64,
    /// Where the first node stands, in radians clockwise from the top.
    first_angle: f64,
}

impl Ellipse {
    /// A point for one node, and a horizontal line from left to right for two. For more, the
    /// ellipse grows with their number, so that neighbours do not overlap.
    fn for_nodes(count: usize) -> Self {
        match count {
            0 | 1 => Self::default(),
            2 => Self {
                radius_x: 220.0,
                radius_y: 0.0,
                first_angle: -PI / 2.0,
            },
            _ => Self {
                radius_x: (50.0 * count as f64).clamp(220.0, 380.0),
                radius_y: (22.0 * count as f64).max(110.0),
                first_angle: 0.0,
            },
        }
    }
}

/// Spreads the nodes evenly over an ellipse, clockwise from its top. Two nodes stand side by side.
fn place_nodes(rows: &[NodeRow]) -> Vec<PlacedNode<'_>> {
    let ellipse = Ellipse::for_nodes(rows.len());

    let mut nodes = Vec::new();
    for (index, node) in rows.iter().enumerate() {
        let angle = ellipse.first_angle + TAU * index as f64 / rows.len() as f64;
        // The direction from the center to the node. In SVG, `y` grows downwards from the top.
        let (rightward, upward) = angle.sin_cos();
        let right_of_center = ellipse.radius_x * rightward;
        let below_top = ellipse.radius_y * (1.0 - upward);

        // With one or two nodes the ellipse is flat, and has no upper half.
        let is_in_upper_half = ellipse.radius_y > 0.0 && upward > 0.0;
        nodes.push(PlacedNode {
            node,
            x: WIDTH / 2 + right_of_center as i32,
            y: MARGIN + below_top as i32,
            is_label_above: is_in_upper_half,
        });
    }
    nodes
}

impl TopologyEdge {
    /// The line that shows which of two nodes hears the other.
    fn between(a: &PlacedNode<'_>, b: &PlacedNode<'_>) -> Self {
        // A node that has not answered is gone, as far as anybody knows.
        if a.node.report.is_none() || b.node.report.is_none() {
            return Self::new(a, b, "bad");
        }

        let a_reaches_b = hears(b.node, a.node);
        let b_reaches_a = hears(a.node, b.node);
        match (a_reaches_b, b_reaches_a) {
            (true, true) => Self::new(a, b, "good"),
            (true, false) => Self::new(a, b, "weak"),
            (false, true) => Self::new(b, a, "weak"),
            (false, false) => Self::new(a, b, "bad"),
        }
    }

    fn new(from: &PlacedNode<'_>, to: &PlacedNode<'_>, color: &'static str) -> Self {
        // The point in the middle carries the arrow.
        let middle_x = (from.x + to.x) / 2;
        let middle_y = (from.y + to.y) / 2;
        let path = format!(
            "M{} {}L{middle_x} {middle_y}L{} {}",
            from.x, from.y, to.x, to.y
        );
        Self { path, color }
    }
}

impl<'a> Topology<'a> {
    pub(super) fn new(rows: &'a [NodeRow]) -> Self {
        let nodes = place_nodes(rows);

        let mut edges = Vec::new();
        for (index, node) in nodes.iter().enumerate() {
            for other in &nodes[index + 1..] {
                edges.push(TopologyEdge::between(node, other));
            }
        }

        let height = nodes.iter().map(|node| node.y).max().unwrap_or_default() + MARGIN;
        Self {
            width: WIDTH,
            height,
            nodes,
            edges,
        }
    }
}

#[cfg(test)]
mod tests {
    use roster_schema::NodeReport;

    use super::*;
    use crate::widgets::Badge;

    fn node(address: &str, unreachable: Option<&[&str]>) -> NodeRow {
        let unreachable =
            unreachable.map(|all| all.iter().map(|address| (*address).to_owned()).collect());
        NodeRow {
            address: address.into(),
            is_this: false,
            is_leader: false,
            is_non_voter: false,
            is_healthy: true,
            state: Badge::good("".into()),
            role: "".into(),
            remark: None,
            last_contact_millis: None,
            pending_changes: 0,
            report: unreachable.map(|unreachable| NodeReport {
                unreachable,
                ..NodeReport::default()
            }),
        }
    }

    #[test]
    fn lines_show_who_hears_whom() {
        let nodes = [
            node("a", Some(&["b"])),
            node("b", Some(&[])),
            node("c", Some(&[])),
            node("d", None),
        ];
        let picture = Topology::new(&nodes);
        let colors: Vec<&str> = picture.edges.iter().map(|edge| edge.color).collect();
        assert_eq!(colors, ["weak", "good", "bad", "good", "bad", "bad"]);
        let sender = &picture.nodes[0];
        assert!(
            picture.edges[0]
                .path
                .starts_with(&format!("M{} {}L", sender.x, sender.y)),
            "b hears a"
        );
    }

    #[test]
    fn nodes_do_not_overlap() {
        for count in 1..=21 {
            let nodes: Vec<NodeRow> = (0..count).map(|_| node("a", None)).collect();
            let placed = Topology::new(&nodes).nodes;
            for (place, one) in placed.iter().enumerate() {
                let is_apart = |other: &PlacedNode<'_>| {
                    (one.x - other.x).abs() > 100 || (one.y - other.y).abs() > 60
                };
                assert!(placed[place + 1..].iter().all(is_apart), "{count} nodes");
            }
        }
    }
}
