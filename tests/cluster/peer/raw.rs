//! Nodes that exist only for one call or one answer, with any identity.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use roster_cluster::peer::{self, Core, PeerDialer, PeerSettings, Peers};
use roster_engine::{
    membership::Cluster,
    node::{Input, NodeError, Reply},
};
use roster_model::{Incarnation, NodeId, SteadyTime, Suffrage};
use roster_net::grpc::{
    peer_client::PeerClient,
    peer_server::{Peer, PeerServer},
};
use roster_runtime::metrics::Meter;
use roster_wire::{peer::Phase, proto::peer as proto};
use tokio::sync::mpsc;
use tokio_stream::{StreamExt, wrappers::ReceiverStream};
use tonic::{
    Request, Response, Status, Streaming,
    transport::{Channel, Server, server::TcpIncoming},
};

use super::support::{DEADLINE, SECRET, bind, main_address};

/// What a node says about itself in the handshake.
#[derive(Clone)]
pub struct Identity {
    pub incarnation: Incarnation,
    pub address: String,
    pub cluster: &'static str,
    pub secret: &'static str,
}

impl Identity {
    /// The first run of node `id`.
    pub fn new(id: u128) -> Self {
        Self::of_run(id, 1)
    }

    /// Another run of that node.
    pub fn of_run(id: u128, since: u64) -> Self {
        let incarnation = Incarnation {
            node: NodeId(id),
            since,
        };
        Self {
            incarnation,
            address: main_address(id),
            cluster: "test",
            secret: SECRET,
        }
    }

    /// The connections of this node. It finds each other node at `target`.
    fn peers(&self, target: SocketAddr) -> Arc<Peers> {
        let cluster = Cluster {
            this: self.incarnation,
            address: self.address.as_str().into(),
            phase: Phase::Serving,
            suffrage: Suffrage::Voter,
            peers: Vec::new(),
        };
        let settings = PeerSettings {
            cluster: self.cluster.into(),
            secret: self.secret.into(),
            routes: BTreeMap::from([(main_address(0), target.to_string())]),
            ..PeerSettings::default()
        };
        Peers::new(Arc::new(NoNode(Arc::new(cluster))), &settings).expect("legal addresses")
    }
}

/// An identity without a node behind it.
struct NoNode(Arc<Cluster>);

impl Core for NoNode {
    fn handle(&self, _: Input) -> Result<Reply, NodeError> {
        Ok(Reply::Done)
    }

    fn cluster(&self) -> Arc<Cluster> {
        self.0.clone()
    }

    fn steady_time(&self) -> SteadyTime {
        SteadyTime(0)
    }

    fn meter(&self) -> Meter {
        Meter::default()
    }
}

pub fn request<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(DEADLINE);
    request
}

/// A channel to a node. It connects with its first call.
pub fn channel(address: SocketAddr, caller: &Identity) -> Channel {
    caller
        .peers(address)
        .channel(&main_address(0))
        .expect("legal")
}

/// Asks a node whether the caller may open a stream.
pub async fn ask(address: SocketAddr, caller: &Identity) -> Result<(), Status> {
    let mut client = PeerClient::new(channel(address, caller));
    client
        .authorize(request(proto::AuthorizeRequest {}))
        .await
        .map(|_| ())
}

/// Opens a stream to a node. Returns its sending half, and how it ends.
pub async fn link(
    address: SocketAddr,
    caller: &Identity,
) -> (
    mpsc::Sender<proto::Frame>,
    tokio::task::JoinHandle<Result<(), Status>>,
) {
    let (frames, body) = mpsc::channel(16);
    let call = request(ReceiverStream::new(body));
    let mut client = PeerClient::new(channel(address, caller));
    (
        frames,
        tokio::spawn(async move { client.link(call).await.map(|_| ()) }),
    )
}

/// A member that lets everybody open a stream, and then neither reads nor answers anything.
pub struct SilentMember;

#[tonic::async_trait]
impl Peer for SilentMember {
    async fn authorize(
        &self,
        _: Request<proto::AuthorizeRequest>,
    ) -> Result<Response<proto::AuthorizeAnswer>, Status> {
        Ok(Response::new(proto::AuthorizeAnswer {}))
    }

    async fn link(
        &self,
        unread: Request<Streaming<proto::Frame>>,
    ) -> Result<Response<proto::LinkEnd>, Status> {
        let _unread = unread;
        std::future::pending().await
    }

    async fn forward(
        &self,
        _: Request<proto::ForwardRequest>,
    ) -> Result<Response<proto::ForwardAnswer>, Status> {
        std::future::pending().await
    }
}

impl SilentMember {
    pub async fn start(identity: Identity) -> SocketAddr {
        let (listener, address) = bind().await;
        let accepted =
            TcpIncoming::from(listener).map(|socket| socket.map(|socket| (socket, None)));
        let authenticated = peer::authenticate(identity.peers(address), accepted);
        tokio::spawn(
            Server::builder()
                .add_service(PeerServer::new(Self))
                .serve_with_incoming(authenticated),
        );
        address
    }
}
