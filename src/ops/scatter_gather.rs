//! Scatter-gather: sends a request to all other nodes, so that one node can answer for the whole
//! cluster.
//!
//! The node asks all other nodes at the same time over the cluster port, except those that are
//! down. If a node does not respond within [`Peers::request_timeout`], its data is missing in the
//! result, and the log says so. A node that is asked does not ask further nodes.

use std::sync::Arc;

use bytes::Bytes;
use compact_str::CompactString;
use futures_util::future::BoxFuture;
use prost::Message;
use roster_cluster::peer::{PeerDialer, Peers};
use roster_engine::membership::{Cluster, Peer};
use roster_wire::peer::MemberState;
use tokio::{task::JoinSet, time::timeout};

use crate::{
    Gathered, Ops,
    operator_client::{self, OperatorRequest},
};

/// The other nodes of the cluster, as this node saw them when the operation began.
pub(super) struct OtherNodes {
    peers: Arc<Peers>,
    cluster: Arc<Cluster>,
}

/// The responses of nodes, each with the main address of its node.
pub(super) type NodeResponses<T> = Vec<(CompactString, T)>;

impl Ops {
    /// Takes a snapshot of the other members, to send them a request and to tell later who did not
    /// respond.
    pub(super) fn other_nodes(&self) -> OtherNodes {
        OtherNodes {
            peers: self.peers.clone(),
            cluster: self.cluster(),
        }
    }
}

impl OtherNodes {
    /// The other nodes that are not down, including suspect ones. Requests are sent to these nodes.
    pub(super) fn alive(&self) -> impl Iterator<Item = &Peer> {
        self.cluster
            .peers
            .iter()
            .filter(|peer| peer.state != MemberState::Down)
    }

    /// The addresses of the nodes that are down.
    pub(super) fn down(&self) -> Vec<CompactString> {
        let down = self
            .cluster
            .peers
            .iter()
            .filter(|peer| peer.state == MemberState::Down);
        down.map(|peer| peer.address.clone()).collect()
    }

    /// The addresses of the nodes that are not down and did not respond.
    pub(super) fn silent_unless(
        &self,
        responded: &dyn Fn(&CompactString) -> bool,
    ) -> Vec<CompactString> {
        self.alive()
            .map(|peer| &peer.address)
            .filter(|address| !responded(address))
            .cloned()
            .collect()
    }

    /// The addresses of the nodes that are not down and have no entry in `responses`.
    pub(super) fn missing_from<T>(&self, responses: &[(CompactString, T)]) -> Vec<CompactString> {
        self.silent_unless(&|peer| responses.iter().any(|(node, _)| node == peer))
    }

    /// Concatenates this node's entries and those of the others, each with the address of its node.
    /// Also names the nodes that did not respond or are down.
    pub(super) fn merge<T>(&self, own: Vec<T>, responses: NodeResponses<Vec<T>>) -> Gathered<T> {
        let silent = self.missing_from(&responses);
        let mut entries = Vec::new();
        for (node, list) in std::iter::once((self.cluster.address.clone(), own)).chain(responses) {
            for entry in list {
                entries.push((node.clone(), entry));
            }
        }
        Gathered {
            entries,
            silent,
            down: self.down(),
        }
    }

    /// Sends a request to all other nodes that are not down, concurrently, and returns their
    /// answers. Nodes that fail or time out are left out.
    pub(super) async fn gather<R: OperatorRequest>(&self, request: R) -> NodeResponses<R::Answer> {
        self.gather_with(request, Some).await
    }

    /// Like [`Self::gather`], but converts each answer. A node is also left out if `convert`
    /// returns `None` for its answer.
    pub(super) async fn gather_with<R: OperatorRequest, T>(
        &self,
        request: R,
        convert: fn(R::Answer) -> Option<T>,
    ) -> NodeResponses<T> {
        let encoded_answers = self.scatter(R::PATH, request.encode_to_vec().into()).await;

        let mut responses = Vec::new();
        for (node, encoded) in encoded_answers {
            match R::Answer::decode(encoded).map(convert) {
                Ok(Some(response)) => responses.push((node, response)),
                Ok(None) => {}
                Err(error) => log_missing_answer(&node, &error.to_string()),
            }
        }
        responses
    }

    /// Calls the method at `path` on all nodes that are not down, concurrently. Failures and
    /// timeouts are logged and left out.
    ///
    /// The future is boxed, so that crates which await an operation do not compile tonic's client.
    fn scatter(&self, path: &'static str, request: Bytes) -> BoxFuture<'_, NodeResponses<Bytes>> {
        Box::pin(async move {
            let deadline = self.peers.request_timeout();
            let mut calls = JoinSet::new();
            for peer in self.alive() {
                let Ok(channel) = self.peers.channel(&peer.listed_address) else {
                    continue;
                };
                let call = operator_client::call(channel, path, request.clone());
                let node = peer.address.clone();
                calls.spawn(async move { (node, timeout(deadline, call).await) });
            }

            let mut answers = Vec::new();
            for (node, outcome) in calls.join_all().await {
                match outcome {
                    Ok(Ok(answer)) => answers.push((node, answer)),
                    Ok(Err(status)) => log_missing_answer(&node, status.message()),
                    Err(_elapsed) => log_missing_answer(&node, "no answer in time"),
                }
            }
            answers
        })
    }
}

fn log_missing_answer(peer: &str, error: &str) {
    tracing::warn!(%peer, error, "a node does not respond; its data is missing in the response");
}
