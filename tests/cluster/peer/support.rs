//! A node with its cluster port, and a record of all messages that it received.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
};

use roster_cluster::peer::{self, Core, PeerSettings, PeerTls, Peers};
use roster_engine::{
    membership::Cluster,
    node::{self, Input, Membership, NodeError, Reply},
};
use roster_model::{
    Attributes, ClientId, HybridTime, Incarnation, NodeId, PublicationId, PublicationState,
    ServiceKey, SteadyTime, Suffrage, Version,
};
use roster_runtime::{DataDir, Runtime, metrics::Meter};
pub use roster_test_support::DEADLINE;
use roster_wire::peer::Message;
use tempfile::TempDir;
use tokio::{
    net::TcpListener,
    sync::{mpsc, oneshot},
    task::{JoinHandle, JoinSet},
};

/// An address at which nobody listens, so that only the test connects.
pub const NOBODY: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 1);
pub const SECRET: &str = "hush";

/// The runtime, and a record of its inputs.
pub struct RecordingRuntime {
    runtime: Arc<Runtime>,
    inputs: mpsc::Sender<Input>,
    /// The reply to a request for a publication, instead of the real one.
    state: Option<Arc<PublicationState>>,
}

impl Core for RecordingRuntime {
    fn handle(&self, input: Input) -> Result<Reply, NodeError> {
        match &input {
            Input::Linked { .. } | Input::Unlinked { .. } | Input::Peer { .. } => {
                // The record may be full. Then the test has enough inputs.
                let _ = self.inputs.try_send(input.clone());
            }
            Input::State(_) if self.state.is_some() => return Ok(Reply::State(self.state.clone())),
            _ => {}
        }
        self.runtime.handle(input)
    }

    fn cluster(&self) -> Arc<Cluster> {
        self.runtime.cluster()
    }

    fn meter(&self) -> Meter {
        self.runtime.meter().clone()
    }

    fn steady_time(&self) -> SteadyTime {
        // These nodes exchange no heartbeats, so each has a steady clock of its own, and a later
        // start puts it far ahead. With a year more, no forwarded write has expired for its
        // receiver.
        self.runtime.steady_time(self.runtime.clock().tick()) + 365 * 86_400_000
    }
}

pub struct Member {
    pub runtime: Arc<Runtime>,
    pub peers: Arc<Peers>,
    pub address: SocketAddr,
    inputs: mpsc::Receiver<Input>,
    serving: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
    tasks: JoinSet<()>,
    _data: TempDir,
}

/// The settings that differ between tests.
pub struct MemberSetup {
    pub id: u128,
    pub secret: &'static str,
    pub tls: Option<Arc<PeerTls>>,
    /// The ids and addresses of the other members.
    pub others: Vec<(u128, SocketAddr)>,
    /// The ids and addresses of nodes that may become members later.
    pub strangers: Vec<(u128, SocketAddr)>,
    /// The addresses to connect to once the id of a member is known.
    pub by_id: Vec<(u128, SocketAddr)>,
    pub state: Option<Arc<PublicationState>>,
}

impl MemberSetup {
    pub fn new(id: u128, others: &[(u128, SocketAddr)]) -> Self {
        let (others, strangers, by_id) = (others.to_vec(), Vec::new(), Vec::new());
        Self {
            id,
            secret: SECRET,
            tls: None,
            others,
            strangers,
            by_id,
            state: None,
        }
    }
}

/// The main address of node `id`. Nobody listens there.
pub fn main_address(id: u128) -> String {
    format!("n{id}:8848")
}

pub async fn bind() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound");
    (listener, address)
}

impl Member {
    /// Starts node 1 on a free port. These are the other members.
    pub async fn first(others: &[(u128, SocketAddr)]) -> Self {
        Self::start(MemberSetup::new(1, others), bind().await.0)
    }

    pub fn start(setup: MemberSetup, listener: TcpListener) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let data = DataDir::open(directory.path()).expect("usable");
        let settings = node::NodeSettings::DEFAULT;
        let membership = Membership::alone(NodeId(setup.id), main_address(setup.id));
        let runtime = Runtime::start(settings, membership, &data).expect("starts");
        let (inputs, seen) = mpsc::channel(1_000);
        let core = Arc::new(RecordingRuntime {
            runtime: runtime.clone(),
            inputs,
            state: setup.state,
        });
        let by_address = setup
            .others
            .iter()
            .chain(&setup.strangers)
            .map(|(id, at)| (main_address(*id), at.to_string()));
        let by_id = setup
            .by_id
            .iter()
            .map(|(id, at)| (NodeId(*id).to_string(), at.to_string()));
        let routes: BTreeMap<String, String> = by_address.chain(by_id).collect();
        let settings = PeerSettings {
            cluster: "test".into(),
            secret: setup.secret.into(),
            tls: setup.tls,
            unprotected: false,
            previous_secret: None,
            is_tls_optional: false,
            members: setup
                .others
                .iter()
                .map(|(id, _)| main_address(*id).into())
                .collect(),
            offset: 1_001,
            request_timeout: DEADLINE,
            routes,
        };
        let peers = Peers::new(core, &settings).expect("legal addresses");
        let address = listener.local_addr().expect("bound");
        let mut tasks = JoinSet::new();
        tasks.spawn(peers.clone().dial());
        let mut member = Self {
            runtime,
            peers,
            address,
            inputs: seen,
            serving: None,
            tasks,
            _data: directory,
        };
        member.serve(listener);
        member
    }

    pub fn serve(&mut self, listener: TcpListener) {
        let (stop, stopped) = oneshot::channel::<()>();
        let peers = self.peers.clone();
        let serving = tokio::spawn(async move {
            let stopped = Box::pin(async { drop(stopped.await) });
            peer::serve(peers, listener, tonic::service::Routes::default(), stopped)
                .await
                .expect("serves");
        });
        self.serving = Some((stop, serving));
    }

    /// Stops the cluster port, and waits until it is closed.
    pub async fn stop_serving(&mut self) {
        let (stop, serving) = self.serving.take().expect("serves");
        stop.send(()).expect("runs");
        tokio::time::timeout(DEADLINE, serving)
            .await
            .expect("in time")
            .expect("no panic");
    }

    /// Stops connecting to other members.
    pub async fn stop_dialling(&mut self) {
        self.tasks.shutdown().await;
    }

    /// Replaces the list of other members.
    pub fn set_members(&self, ids: &[u128]) {
        let members = ids
            .iter()
            .map(|id| (main_address(*id).into(), Suffrage::Voter))
            .collect();
        self.peers.set_members(members).expect("legal addresses");
    }

    /// Sends a member more than its queue and its stream can hold.
    pub fn flood(&self, to: NodeId) {
        for number in 0..2_000 {
            self.peers.deliver(
                to,
                Message::Compared {
                    number,
                    differ: vec![0; 10_000],
                },
            );
        }
    }

    pub fn incarnation(&self) -> Incarnation {
        self.runtime.cluster().this
    }

    pub async fn next(&mut self) -> Input {
        tokio::time::timeout(DEADLINE, self.inputs.recv())
            .await
            .expect("in time")
            .expect("the node lives")
    }

    /// Waits for a stream to another member.
    pub async fn linked(&mut self) -> (String, Incarnation) {
        loop {
            if let Input::Linked { address, peer } = self.next().await {
                return (address.into(), peer);
            }
        }
    }

    pub async fn unlinked(&mut self) -> String {
        self.not_reached().await.0
    }

    /// Waits for a failed connection. Returns the address, and whether the connection was refused.
    pub async fn not_reached(&mut self) -> (String, bool) {
        loop {
            match self.next().await {
                Input::Unlinked { address, vacant } => return (address.into(), vacant),
                Input::Linked { address, .. } => panic!("linked to {address}"),
                _ => {}
            }
        }
    }

    /// Waits for the next message of another member.
    pub async fn said(&mut self) -> (String, Incarnation, Message) {
        loop {
            if let Input::Peer {
                address,
                from,
                message,
            } = self.next().await
            {
                return (address.into(), from, message);
            }
        }
    }
}

/// Two members with streams in both directions.
pub async fn pair() -> [Member; 2] {
    let ((one, at_one), (two, at_two)) = (bind().await, bind().await);
    let mut both = [
        Member::start(MemberSetup::new(1, &[(2, at_two)]), one),
        Member::start(MemberSetup::new(2, &[(1, at_one)]), two),
    ];
    for member in &mut both {
        member.linked().await;
    }
    both
}

pub fn numbered(number: u64) -> Message {
    Message::SyncTaken { number }
}

/// The state of a client that publishes nothing for the service `orders`.
pub fn empty_state(client: ClientId, owner: Incarnation, time: u64) -> PublicationState {
    PublicationState {
        id: PublicationId {
            client,
            service: Arc::new(ServiceKey::new("", "", "orders").expect("legal")),
        },
        version: Version {
            time: SteadyTime(time),
            heard: HybridTime(time),
            node: owner.node,
        },
        owner,
        lease: None,
        attributes: Attributes::default(),
        publication: None,
        ended: None,
        successor: None,
    }
}
