//! Counts the connected clients of all nodes, and balances them.

use compact_str::CompactString;
use roster_runtime::metrics::MachineUsage;
use roster_wire::proto::operator::{ConnectionsAnswer, ConnectionsRequest};

use crate::{
    Ops,
    scatter_gather::{NodeResponses, OtherNodes},
};

impl Ops {
    /// The number of clients that are connected to this node, and the load of its machine.
    pub(super) fn local_connections(&self) -> ConnectionsAnswer {
        let MachineUsage { cpu, load, .. } = self.metrics.usage();
        ConnectionsAnswer { count: self.connections.len() as u64, cpu, load }
    }

    /// The same of all nodes that respond, sorted by address.
    pub async fn connection_counts(&self) -> Vec<(CompactString, ConnectionsAnswer)> {
        let own = (self.cluster().address.clone(), self.local_connections());
        let mut nodes = remote_connections(&self.other_nodes(), None).await;
        nodes.push(own);
        nodes.sort_by(|a, b| a.0.cmp(&b.0));
        nodes
    }

    /// Nodes that are more than `factor` above the average ask their surplus clients to connect to another node.
    ///
    /// Returns false and moves nothing if a node does not respond, because its clients may be connecting to this node right now.
    pub async fn balance_connections(&self, factor: f64) -> bool {
        let (own, others) = (self.connections.len() as u64, self.other_nodes());
        let counts = remote_connections(&others, None).await;
        if counts.len() < others.alive().count() {
            return false;
        }
        let total = own + counts.iter().map(|(_, node)| node.count).sum::<u64>();
        let average = total as f64 / (1 + counts.len()) as f64;
        let limit = (average * (1.0 + factor.max(0.0))).ceil();
        if others.len() > 0 {
            remote_connections(&others, Some(limit as u64)).await;
            self.connections.reset_surplus(limit as usize, None);
        }
        true
    }
}

/// With `keep`, a node with more connections first asks the surplus clients to connect to another node.
async fn remote_connections(others: &OtherNodes, keep: Option<u64>) -> NodeResponses<ConnectionsAnswer> {
    others
        .gather(ConnectionsRequest { keep }, |mut node, request| async move { node.connections(request).await }, Some)
        .await
}
