//! The network between the nodes: a proxy that can delay and hold back data, for each pair of nodes
//! and each direction.
//!
//! Each node is known to the others by an address of this proxy. While a link is cut, its data
//! waits and is delivered later, as with TCP. New connections over a cut link are accepted but get
//! no data. Data is never lost, reordered or changed. This needs no privileges.
//!
//! The address of a dead node refuses connections, as its own port would. Unlike in a real network,
//! that rejection also crosses a cut link.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use fastrand::Rng;
use parking_lot::Mutex;
use prost::Message as _;
use roster_model::PEER_OFFSET;
use roster_wire::proto::peer::{Handshake, Hello, handshake::Step};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream, tcp},
    sync::{mpsc, watch},
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

const CHUNK: usize = 16 * 1024;
/// By default, the most bytes of one connection that are on their way.
const BYTES_IN_FLIGHT: usize = 1 << 20;
/// How long data is delayed if it is "lost" and must be sent again.
const SENT_AGAIN: Duration = Duration::from_millis(200);
/// How often the port of a starting node is tried.
const START_POLL: Duration = Duration::from_millis(5);
const BACKLOG: u32 = 1_024;

/// The condition of a link in one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkCondition {
    /// Whether data waits.
    pub cut: bool,
    /// Whether the connections that the sender opens carry nothing in either direction, as behind a
    /// firewall that drops their packets. Those that the receiver opens still work.
    pub blocked: bool,
    /// How long data is delayed.
    pub delay: Duration,
    /// How many of 100 chunks are lost and sent again.
    pub loss: usize,
    /// Limit in bytes per second. None for no limit.
    pub rate: Option<u32>,
}

impl LinkCondition {
    /// 2 Mbit/s, with 100 ms of delay.
    pub const NARROW: Self = Self {
        cut: false,
        blocked: false,
        delay: Duration::from_millis(100),
        loss: 0,
        rate: Some(250_000),
    };
}

struct ProxyLink {
    condition: watch::Sender<LinkCondition>,
    /// Number of chunks that arrived while the link had a fault.
    held: AtomicU64,
    /// When all bytes so far are sent. The connections of a link share its rate and its queue, as
    /// behind a router.
    busy_until: Mutex<Instant>,
}

/// The proxy's port for one node.
struct ProxyPort {
    /// Where the proxy listens.
    address: SocketAddr,
    /// It is bound but never listens. So the port stays taken while it refuses connections. macOS
    /// would ignore the connections instead, so there the port is not reserved.
    #[cfg(target_os = "linux")]
    _reservation: TcpSocket,
    /// Where the node itself listens.
    real: SocketAddr,
    /// The task that accepts connections. Empty while the node is dead.
    listener: JoinSet<io::Result<()>>,
}

/// The links between all nodes, by sender and receiver.
pub struct ProxyLinks {
    links: Vec<Vec<ProxyLink>>,
    ports: Mutex<BTreeMap<usize, ProxyPort>>,
    /// The most chunks of one connection that are on their way.
    queued_chunks: usize,
    stop: CancellationToken,
}

impl ProxyLinks {
    /// Creates the links between `nodes` nodes, all without a fault. No traffic passes until
    /// `serve` is called for each node.
    pub fn new(nodes: usize) -> Arc<Self> {
        Self::with_capacity(nodes, BYTES_IN_FLIGHT)
    }

    /// Like [`Self::new`], but each direction of a connection holds up to `bytes_in_flight`. A link
    /// with a delay carries at most that much per delay.
    pub fn with_capacity(nodes: usize, bytes_in_flight: usize) -> Arc<Self> {
        let link = || ProxyLink {
            condition: watch::Sender::new(LinkCondition::default()),
            held: AtomicU64::new(0),
            busy_until: Mutex::new(Instant::now()),
        };
        Arc::new(Self {
            links: (0..nodes)
                .map(|_| (0..nodes).map(|_| link()).collect())
                .collect(),
            ports: Mutex::default(),
            queued_chunks: bytes_in_flight.div_ceil(CHUNK),
            stop: CancellationToken::new(),
        })
    }

    /// A loopback IP address of its own for `node`, at which the proxy can use the same port as the
    /// node. macOS has no such addresses.
    pub fn host(node: usize) -> IpAddr {
        Ipv4Addr::new(
            127,
            0,
            1,
            u8::try_from(node + 1).expect("there are fewer than 255 nodes"),
        )
        .into()
    }

    /// Gives `condition` to the links in `ways`, which are pairs of a sending and a receiving node.
    /// It also affects open connections. The default condition repairs the links.
    pub fn set(&self, ways: &[(usize, usize)], condition: LinkCondition) {
        for (from, to) in ways {
            self.links[*from][*to].condition.send_replace(condition);
        }
    }

    /// The number of chunks that arrived on these links while they had a fault. It is the evidence
    /// that a fault has hit traffic.
    pub fn held(&self, ways: &[(usize, usize)]) -> u64 {
        ways.iter()
            .map(|(from, to)| self.links[*from][*to].held.load(Relaxed))
            .sum()
    }

    /// All links between two different nodes, as pairs of a sending and a receiving node. Each
    /// direction is a link of its own.
    pub fn all(&self) -> Vec<(usize, usize)> {
        let nodes = 0..self.links.len();
        nodes
            .clone()
            .flat_map(|from| nodes.clone().map(move |to| (from, to)))
            .filter(|(from, to)| from != to)
            .collect()
    }

    /// Takes `address`, the cluster port that `node` advertises. Once the node listens at
    /// `real`, a background task forwards connections to it until these links are dropped.
    pub async fn serve(
        self: &Arc<Self>,
        node: usize,
        address: SocketAddr,
        real: SocketAddr,
    ) -> io::Result<()> {
        let reservation = bind_shared(address)?;
        // With this option, any server could take the port while nothing listens on it.
        reservation.set_reuseaddr(false)?;

        let port = ProxyPort {
            address: reservation.local_addr()?,
            #[cfg(target_os = "linux")]
            _reservation: reservation,
            real,
            listener: JoinSet::new(),
        };
        self.ports.lock().insert(node, port);
        self.resume(node)
    }

    /// Refuses new connections to `node`, as the port of a dead process does. Open connections end
    /// when the node closes them. Does nothing for a node that the proxy does not serve.
    pub async fn reject(&self, node: usize) {
        let mut listener = match self.ports.lock().get_mut(&node) {
            Some(port) => std::mem::take(&mut port.listener),
            None => return,
        };
        listener.shutdown().await;
    }

    /// Ends [`Self::reject`] as soon as the node listens again.
    pub fn resume(self: &Arc<Self>, node: usize) -> io::Result<()> {
        if let Some(port) = self.ports.lock().get_mut(&node)
            && port.listener.is_empty()
        {
            let socket = bind_shared(port.address)?;
            port.listener
                .spawn(Self::accept(Arc::downgrade(self), node, socket, port.real));
        }
        Ok(())
    }

    /// Waits until `node` listens at `real`, and then forwards the connections of `socket` to it.
    async fn accept(
        links: Weak<Self>,
        node: usize,
        socket: TcpSocket,
        real: SocketAddr,
    ) -> io::Result<()> {
        while TcpStream::connect(real).await.is_err() {
            sleep(START_POLL).await;
        }

        let listener = socket.listen(BACKLOG)?;
        loop {
            if let Ok((socket, _)) = listener.accept().await
                && let Some(links) = links.upgrade()
            {
                tokio::spawn(links.pass(node, socket, real));
            }
        }
    }

    /// Reads the first message of the handshake between nodes. Returns the index of the calling
    /// node, and the consumed bytes, which must still be forwarded. `None` if the caller is no node
    /// of this cluster.
    async fn caller(&self, socket: &mut TcpStream) -> Option<(usize, Vec<u8>)> {
        let length = socket.read_u16().await.ok()?;
        let mut step = vec![0; length.into()];
        socket.read_exact(&mut step).await.ok()?;
        let Step::Hello(hello) = Handshake::decode(&*step).ok()?.step? else {
            return None;
        };

        // A node names its main address.
        let mut address: SocketAddr = Hello::decode(hello).ok()?.address.parse().ok()?;
        address.set_port(address.port().checked_add(PEER_OFFSET)?);
        let ports = self.ports.lock();
        let (node, _) = ports.iter().find(|(_, port)| port.address == address)?;
        Some((*node, [&length.to_be_bytes(), &*step].concat()))
    }

    /// Proxies one connection to node `to`, which listens at `real`. The handshake names the
    /// calling node, and so the links whose faults apply.
    async fn pass(self: Arc<Self>, to: usize, mut socket: TcpStream, real: SocketAddr) {
        // Connections of others than nodes are closed.
        let caller = self.stop.run_until_cancelled(self.caller(&mut socket));
        let Some((from, hello)) = caller.await.flatten() else {
            return;
        };
        let Ok(upstream) = TcpStream::connect(real).await else {
            return;
        };

        // Without nodelay, small messages would wait for each other. If it cannot be set, they are
        // only slower.
        let _ = socket.set_nodelay(true);
        let _ = upstream.set_nodelay(true);

        // The hello was already read, and must reach the node before the rest.
        let (from_caller, to_caller) = socket.into_split();
        let from_caller = hello.as_slice().chain(from_caller);
        let (from_node, to_node) = upstream.into_split();
        let dialled = &self.links[from][to];
        tokio::select! {
            () = self.stop.cancelled() => {}
            () = self.pump(from, to, dialled, from_caller, to_node) => {}
            () = self.pump(to, from, dialled, from_node, to_caller) => {}
        }
    }

    /// Copies one direction of a connection, and delays or holds back each chunk as the condition
    /// of the link demands. `dialled` is the link over which the connection was opened. Returns
    /// when the input has ended and is delivered, or a write fails.
    async fn pump(
        &self,
        from: usize,
        to: usize,
        dialled: &ProxyLink,
        mut read: impl AsyncRead + Unpin,
        mut write: tcp::OwnedWriteHalf,
    ) {
        let link = &self.links[from][to];
        let (queue, mut queued) = mpsc::channel(self.queued_chunks);

        // One half stamps each chunk with its time of arrival.
        let receive = async move {
            let mut rng = Rng::with_seed((from * self.links.len() + to) as u64);
            let mut buffer = vec![0; CHUNK];
            while let Ok(length @ 1..) = read.read(&mut buffer).await {
                let arrival = link.arrival(length, &mut rng);
                // If sending fails, the other half has ended, and this one is dropped.
                let _ = queue.send((arrival, buffer[..length].to_vec())).await;
            }
            // The connection stays open until the other half has emptied the queue.
            drop(queue);
            std::future::pending::<()>().await;
        };

        // The other half waits for that time, and for the end of a cut.
        let deliver = async {
            let mut condition = link.condition.subscribe();
            let mut firewall = dialled.condition.subscribe();
            while let Some((arrival, chunk)) = queued.recv().await {
                if let Some(arrival) = arrival {
                    sleep_until(arrival).await;
                }
                let is_open = condition.wait_for(|condition| !condition.cut).await.is_ok()
                    && firewall
                        .wait_for(|condition| !condition.blocked)
                        .await
                        .is_ok();
                if !is_open || write.write_all(&chunk).await.is_err() {
                    return;
                }
            }
        };

        tokio::select! {
            () = receive => {}
            () = deliver => {}
        }
    }
}

impl ProxyLink {
    /// Computes when a chunk of `length` bytes that is sent now arrives, books its share of the
    /// link's bandwidth, and counts it as held back. `None` if the link has no fault, so that the
    /// chunk goes at once.
    fn arrival(&self, length: usize, rng: &mut Rng) -> Option<Instant> {
        let condition = *self.condition.borrow();
        if condition == LinkCondition::default() {
            return None;
        }
        self.held.fetch_add(1, Relaxed);

        let sending = match condition.rate {
            Some(rate) => Duration::from_secs_f64(length as f64 / f64::from(rate)),
            None => Duration::ZERO,
        };
        let is_lost = rng.usize(..100) < condition.loss;
        let retransmission = if is_lost { SENT_AGAIN } else { Duration::ZERO };

        // The link sends one chunk at a time, so this one waits for those before it.
        let mut busy_until = self.busy_until.lock();
        *busy_until = Instant::now().max(*busy_until) + sending;
        Some(*busy_until + condition.delay + retransmission)
    }
}

impl Drop for ProxyLinks {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// Binds a socket so that the reservation and the listener of a port can share it.
fn bind_shared(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    #[cfg(unix)]
    socket.set_reuseport(true)?;
    socket.bind(address)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use tokio::{net::TcpListener, time::timeout};

    use super::*;

    #[tokio::test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs reserved ports")]
    async fn the_port_of_a_dead_node_rejects_and_stays_taken() {
        let node = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let links = ProxyLinks::new(1);
        let (any_port, real) = ((Ipv4Addr::LOCALHOST, 0).into(), node.local_addr().unwrap());
        links.serve(0, any_port, real).await.unwrap();
        let address = links.ports.lock()[&0].address;

        for _ in 0..2 {
            let accepted = async {
                while TcpStream::connect(address).await.is_err() {
                    sleep(START_POLL).await;
                }
            };
            timeout(Duration::from_secs(60), accepted).await.unwrap();

            links.reject(0).await;
            let error = TcpStream::connect(address).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
            let error = TcpListener::bind(address).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::AddrInUse);

            links.resume(0).unwrap();
        }
    }
}
