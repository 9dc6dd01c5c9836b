//! Open connections to other nodes. On a slow link a new connection takes longer than an election,
//! so they are kept.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use compact_str::CompactString;
use parking_lot::Mutex;
use roster_net::grpc::raft_client::RaftClient;
use tokio::{runtime::Handle, time::sleep};
use tonic::{Response, Status};

use crate::{
    peer::{HANDSHAKE_TIMEOUT, MESSAGE_BYTES, PeerDialer},
    raft::transport::network::MemberClient,
};

/// After this time without an answer, a request is also sent on a new connection.
const HEDGE_DELAY: Duration = Duration::from_millis(400);

/// One client for each main address.
pub(crate) struct ClientPool {
    dialer: Arc<dyn PeerDialer>,
    /// Runs the tasks of the connections. If `None`, the runtime of the first caller does.
    runtime: Option<Handle>,
    clients: Mutex<BTreeMap<CompactString, MemberClient>>,
}

impl ClientPool {
    pub(crate) fn new(dialer: Arc<dyn PeerDialer>, runtime: Option<Handle>) -> Self {
        Self {
            dialer,
            runtime,
            clients: Mutex::default(),
        }
    }

    /// Creates a Raft client for the node with this main address, without adding it to the pool.
    /// The client has a connection of its own, which opens with the first request. Fails only for
    /// an illegal address.
    pub(crate) fn connect(&self, address: &str) -> Result<MemberClient, Status> {
        let _context = self.runtime.as_ref().map(Handle::enter);
        let channel = self
            .dialer
            .channel(address)
            .map_err(|illegal| Status::invalid_argument(illegal.to_string()))?;
        Ok(RaftClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES))
    }

    /// The pooled client for the node with this main address, created on first use. It connects
    /// lazily, so this fails only for an illegal address.
    pub(crate) fn get(&self, address: &str) -> Result<MemberClient, Status> {
        let mut clients = self.clients.lock();
        if let Some(client) = clients.get(address) {
            return Ok(client.clone());
        }
        let client = self.connect(address)?;
        clients.insert(address.into(), client.clone());
        Ok(client)
    }

    /// Drops the clients of the addresses for which `is_kept` is false. The next request to such an
    /// address opens a new connection.
    pub(crate) fn retain(&self, is_kept: impl Fn(&str) -> bool) {
        self.clients.lock().retain(|address, _| is_kept(address));
    }

    /// Sends a small request to the node at `address` on its pooled connection. That connection may
    /// be dead, so after 400 ms without an answer the request is also sent on a new one. The
    /// request must therefore be safe to repeat. Returns the first answer, and the pool keeps the
    /// connection that gave it. Gives up after 10 s.
    pub(crate) async fn hedged<T, F>(
        &self,
        address: &str,
        request: impl Fn(MemberClient) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        // The pooled connection may be dead. If a new one answers first, it takes its place.
        let hedge = async {
            sleep(HEDGE_DELAY).await;
            let client = self.connect(address)?;
            let answer = Box::pin(request(client.clone())).await?;
            self.clients.lock().insert(address.into(), client);
            Ok::<_, Status>(answer)
        };

        let first = request(self.get(address)?);
        tokio::select! {
            biased;
            answer = first => answer.map(Response::into_inner),
            Ok(answer) = hedge => Ok(answer.into_inner()),
            () = sleep(HANDSHAKE_TIMEOUT) => Err(Status::deadline_exceeded("no answer in time")),
        }
    }
}
