//! Open connections to other nodes. On a slow link a new connection takes longer than an election,
//! so they are kept.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use compact_str::CompactString;
use futures_util::future::select_ok;
use parking_lot::Mutex;
use roster_net::grpc::raft_client::RaftClient;
use tokio::{runtime::Handle, time::sleep};
use tonic::{Response, Status};

use crate::{
    peer::{HANDSHAKE_TIMEOUT, MESSAGE_BYTES, PeerDialer},
    raft::transport::network::MemberClient,
};

/// At this interval, an unanswered request is also sent on a new connection.
const HEDGE_INTERVAL: Duration = Duration::from_millis(400);
/// The most new connections for one request. Openraft sends no further heartbeat while one is
/// unanswered, so these attempts cover the time until a follower starts an election.
const HEDGES: u32 = 4;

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
    /// be dead or in TCP backoff, so every 400 ms without an answer, up to four times, the request
    /// is also sent on a new one. The request must therefore be safe to repeat. Returns the first
    /// answer, and the pool keeps the connection that gave it. Gives up after 10 s.
    pub(crate) async fn hedged<T, F>(
        &self,
        address: &str,
        request: impl Fn(MemberClient) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let request = &request;
        let hedge = |predecessors| async move {
            sleep(HEDGE_INTERVAL * predecessors).await;
            let client = self.connect(address)?;
            let answer = request(client.clone()).await?;
            self.clients.lock().insert(address.into(), client);
            Ok::<_, Status>(answer)
        };
        let hedges = async {
            sleep(HEDGE_INTERVAL).await;
            select_ok((0..HEDGES).map(hedge).map(Box::pin)).await
        };

        let first = request(self.get(address)?);
        tokio::select! {
            biased;
            answer = first => answer.map(Response::into_inner),
            Ok((answer, _)) = hedges => Ok(answer.into_inner()),
            () = sleep(HANDSHAKE_TIMEOUT) => Err(Status::deadline_exceeded("no answer in time")),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, future::pending};

    use tokio::time::Instant;
    use tonic::transport::Channel;

    use super::*;
    use crate::peer::AddressError;

    struct LazyDialer;

    impl PeerDialer for LazyDialer {
        fn channel(&self, _: &str) -> Result<Channel, AddressError> {
            Ok(Channel::from_static("http://127.0.0.1:9").connect_lazy())
        }
    }

    /// Sends a request whose first `lost` attempts get no answer. Returns whether it succeeded, the
    /// number of attempts, and the milliseconds that it took.
    async fn send_with_losses(lost: u32) -> (bool, u32, u128) {
        let pool = ClientPool::new(Arc::new(LazyDialer), None);
        let attempts = Cell::new(0);
        let began = Instant::now();
        let request = |_| {
            let is_lost = attempts.replace(attempts.get() + 1) < lost;
            async move {
                if is_lost {
                    pending::<()>().await;
                }
                Ok(Response::new(()))
            }
        };
        let is_answered = pool.hedged("n1:8848", request).await.is_ok();
        (is_answered, attempts.get(), began.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn an_unanswered_request_is_repeated_on_a_few_new_connections() {
        assert_eq!(send_with_losses(0).await, (true, 1, 0));
        assert_eq!(send_with_losses(1).await, (true, 2, 400));
        assert_eq!(send_with_losses(4).await, (true, 5, 1_600));
        assert_eq!(send_with_losses(5).await, (false, 5, 10_000));
    }
}
