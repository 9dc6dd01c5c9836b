//! Scatter-gather: sends a request to all other nodes, so that one node can answer for the whole
//! cluster.
//!
//! The node asks all other nodes at the same time over the cluster port, except those that are
//! down. Each has [`FORWARD_DEADLINE`] to respond. If a node does not respond in time, its data is
//! missing in the result, and the log says so. A node that is asked does not ask further nodes.

use std::{any::Any, sync::Arc};

use compact_str::CompactString;
use futures_util::future::BoxFuture;
use roster_cluster::peer::{FORWARD_DEADLINE, MESSAGE_BYTES, PeerDialer, Peers};
use roster_engine::membership::{Cluster, Peer};
use roster_net::grpc::operator_client::OperatorClient;
use roster_wire::peer::MemberState;
use tokio::{task::JoinSet, time::timeout};
use tonic::{Response, Status, transport::Channel};

use crate::{Gathered, Ops};

/// The other nodes of the cluster, as this node saw them when the operation began.
pub(super) struct OtherNodes {
    peers: Arc<Peers>,
    cluster: Arc<Cluster>,
}

/// The responses of nodes, each with the main address of its node.
pub(super) type NodeResponses<T> = Vec<(CompactString, T)>;

/// A call whose response type is erased, so that spawning and joining are compiled only once.
type ErasedCall = BoxFuture<'static, Result<Box<dyn Any + Send>, Status>>;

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
    pub(super) fn silent(&self, responded: &dyn Fn(&CompactString) -> bool) -> Vec<CompactString> {
        self.alive()
            .map(|peer| &peer.address)
            .filter(|address| !responded(address))
            .cloned()
            .collect()
    }

    /// Concatenates this node's entries and those of the others, each with the address of its node.
    /// Also names the nodes that did not respond or are down.
    pub(super) fn merge<T>(&self, own: Vec<T>, responses: NodeResponses<Vec<T>>) -> Gathered<T> {
        let silent = self.silent(&|peer| responses.iter().any(|(node, _)| node == peer));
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

    /// Sends a request to all other nodes that are not down, concurrently, and returns the decoded
    /// responses. Nodes that fail or time out are left out, and so are responses for which `decode`
    /// returns `None`.
    pub(super) async fn gather<R: Clone + Sync, A: Send + 'static, F, T>(
        &self,
        request: R,
        call: fn(OperatorClient<Channel>, R) -> F,
        decode: fn(A) -> Option<T>,
    ) -> NodeResponses<T>
    where
        F: Future<Output = Result<Response<A>, Status>> + Send + 'static,
    {
        let erased = |client| -> ErasedCall {
            let response = call(client, request.clone());
            Box::pin(async { Ok(Box::new(response.await?.into_inner()) as Box<dyn Any + Send>) })
        };
        let mut responses = Vec::new();
        for (node, response) in self.scatter(&erased).await {
            if let Some(response) =
                decode(*response.downcast().expect("the type that `call` returns"))
            {
                responses.push((node, response));
            }
        }
        responses
    }

    /// Runs `call` against all nodes that are not down, concurrently. Failures and timeouts are
    /// logged and left out.
    async fn scatter(
        &self,
        call: &(dyn Fn(OperatorClient<Channel>) -> ErasedCall + Sync),
    ) -> NodeResponses<Box<dyn Any + Send>> {
        let mut calls = JoinSet::new();
        for peer in self.alive() {
            let Ok(channel) = self.peers.channel(&peer.listed_address) else {
                continue;
            };
            let response =
                call(OperatorClient::new(channel).max_decoding_message_size(MESSAGE_BYTES));
            let address = peer.address.clone();
            calls.spawn(async move {
                let late = |_| Err(Status::deadline_exceeded("no answer in time"));
                (
                    address,
                    timeout(FORWARD_DEADLINE, response)
                        .await
                        .unwrap_or_else(late),
                )
            });
        }
        let mut responses = Vec::new();
        for (member, response) in calls.join_all().await {
            match response {
                Ok(response) => responses.push((member, response)),
                Err(status) => {
                    tracing::warn!(%member, error = status.message(), "a node does not respond; its data is missing in the response");
                }
            }
        }
        responses
    }
}
