//! Wires all parts into a running node, and shuts it down. Start at [`Server::start`].
//!
//! Follow one registration. `listen.rs` accepts the client's socket, and `tls/` does the handshake
//! if the first byte asks for TLS. `transport.rs` serves HTTP on the socket, under admission
//! control, and passes the request to the gRPC or the HTTP API, which gives it to the engine. The
//! response leaves in one write. Then the engine produces outputs, and `cluster.rs` routes them:
//! pushes to the connections of the subscribers, and Distro messages to the other nodes.
//!
//! - `settings/`: flags, environment and file. `settings/raw.rs` lists all settings.
//! - `listen.rs`, `tls/`, `transport.rs`: accept connections, and pass their requests to `api/`.
//!   `executor.rs` and `coalesce.rs` make that cheap, and `connection_job.rs` fair.
//! - `cluster.rs` starts Raft and the peer streams, and delivers the outputs of the engine.
//!   `own_entry.rs` finds this node in `peers`.

mod cluster;
mod cluster_log;
mod coalesce;
pub mod command;
mod connection_job;
mod executor;
mod listen;
mod own_entry;
pub mod settings;
mod tls;
mod transport;
mod unread_body;

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU16, Ordering},
    },
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
pub use own_entry::OwnEntryError;
use roster_api::{
    dns::Dns,
    http::{self, Api, Process},
    nacos::{grpc::Grpc, udp::UdpPusher},
};
use roster_auth::{Authorizer, FirstAdmin, oidc::OidcProvider};
use roster_cluster::{
    peer::AddressError,
    raft::{
        Group, KeyCheckError, MemberIdentityError, VersionFileError, check_keys, check_version,
        store::StoreError,
    },
};
use roster_console as console;
use roster_engine::node::{Input, Membership};
use roster_model::{BinaryTooOld, EventKind, GRPC_OFFSET, PEER_OFFSET};
use roster_net::tls::TlsError;
use roster_ops::{Ops, add_operator_service, recorder::FlightRecorder, trend::SAMPLE_INTERVAL};
use roster_platform::process;
use roster_runtime::{
    CeilingError, DataDir, DataDirError, Log, NodeIdFileError, Runtime, connection::Connections,
    metrics::Metrics,
};
use thiserror::Error;
use tokio::{
    net::TcpListener,
    task::{JoinError, JoinSet},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use crate::server::{
    cluster::{OutputDelivery, raft_bootstrap, restore},
    settings::ServerSettings,
    tls::ClientTls,
    transport::App,
};

/// Why a node could not start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// A newer release has written the data.
    #[error(transparent)]
    Version(#[from] VersionFileError),
    /// The key file does not fit the data.
    #[error(transparent)]
    Keys(#[from] KeyCheckError),
    /// The clock file cannot be read or written.
    #[error(transparent)]
    Ceiling(#[from] CeilingError),
    /// The node cannot listen on a port.
    #[error("cannot listen on {address}: {cause}")]
    Listen {
        /// The address with the port.
        address: SocketAddr,
        /// The error of the system.
        cause: io::Error,
    },
    /// The UDP socket for pushes cannot be opened.
    #[error("cannot open a UDP socket on {host}: {cause}")]
    Udp {
        /// The address.
        host: IpAddr,
        /// The error of the system.
        cause: io::Error,
    },
    /// The node did not find its own entry in `--peers`.
    #[error(transparent)]
    OwnEntry(#[from] OwnEntryError),
    /// There are no free ports for port 0.
    #[error("found no free main port with free ports {GRPC_OFFSET} and {PEER_OFFSET} above it")]
    NoFreePorts,
    /// The file with this node's Raft identity cannot be read.
    #[error(transparent)]
    MemberIdentity(#[from] MemberIdentityError),
    /// This node was removed from its cluster.
    #[error(
        "this node was removed from its cluster; rename the data directory {0} before the node \
         joins again"
    )]
    Removed(PathBuf),
    /// The data of a rolled-back node cannot be moved.
    #[error("cannot set the rolled-back data aside: {0}")]
    Quarantine(io::Error),
    /// A thread cannot be started.
    #[error("cannot start a thread: {0}")]
    Thread(io::Error),
    /// The file with the id of the node cannot be read or written.
    #[error(transparent)]
    Identity(#[from] NodeIdFileError),
    /// The address of another node is invalid.
    #[error(transparent)]
    Peer(#[from] AddressError),
    /// The system has no random numbers.
    #[error("cannot get random numbers from the system: {0}")]
    Random(#[from] getrandom::Error),
    /// A certificate cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The files of the flight recorder cannot be opened.
    #[error("cannot open the files of the flight recorder in {path}: {cause}")]
    Recorder {
        /// Their directory.
        path: PathBuf,
        /// The error of the system.
        cause: io::Error,
    },
    /// The metrics recorder cannot be installed.
    #[error("cannot install the metrics recorder: {0}")]
    Metrics(#[from] metrics_exporter_prometheus::BuildError),
}

/// Why a running node must be stopped.
#[derive(Debug)]
pub enum StopCause {
    /// It was removed from the cluster.
    Removed,
    /// Its data directory was rolled back. At its next start it joins as a new member.
    RolledBack,
    /// Its database hangs.
    StuckStore(StoreError),
    /// The cluster is too new for this binary.
    BinaryTooOld(BinaryTooOld),
    /// One of its background tasks has panicked.
    TaskFailed(JoinError),
}

/// A running node.
pub struct Server {
    addresses: [SocketAddr; 2],
    dns: Option<SocketAddr>,
    connections: Arc<Connections>,
    auth: Arc<Authorizer>,
    recorder: Option<Arc<FlightRecorder>>,
    data: Arc<DataDir>,
    signals: Signals,
    tasks: JoinSet<()>,
    group: Arc<Group>,

    grace: Duration,
}

/// How the tasks of a node tell each other of its start and its end.
struct Signals {
    /// Cancelled when the node starts to stop.
    stop: CancellationToken,
    /// Cancelled at the end of the shutdown. It stops the tasks that were still needed to inform
    /// the other nodes.
    ended: CancellationToken,
    /// Cancelled when the node has loaded the publications of the other nodes.
    loaded: CancellationToken,
    /// Cancelled when all reachable nodes know that this node leaves.
    left: CancellationToken,
}

/// When the node stops, it closes its connections in this many groups.
const RESET_SLICES: usize = 10;
/// How long to wait until the other nodes know that this node leaves.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

impl Server {
    /// Starts a node, and returns when its ports are open. It may still refuse clients then;
    /// [`Server::ready`] waits until it serves them.
    pub fn start(settings: &ServerSettings) -> BoxFuture<'_, Result<Self, StartError>> {
        Box::pin(Self::start_with_log(settings, None))
    }

    /// Starts a node: binds its ports, opens the data directory, connects all parts and spawns
    /// their tasks. Returns when the stored Raft state is loaded and the ports accept connections.
    /// If `log` is given, operators can change its levels over HTTP.
    pub(crate) async fn start_with_log(
        settings: &ServerSettings,
        log: Option<Arc<Log>>,
    ) -> Result<Self, StartError> {
        // Ports first, because a second start on the same machine should fail with "cannot listen".
        let (listeners, cluster_port) = listen_all(settings.host, settings.port)?;
        let addresses = [local(&listeners[0])?, local(&listeners[1])?];
        let place =
            own_entry::find(&settings.cluster, addresses[0], reachable(addresses[0])).await?;
        // Before the directory is opened, so that a wrong key changes nothing.
        check_keys(&DataDir::raft_in(&settings.data), &settings.encryption_keys)?;
        let data = Arc::new(DataDir::open(&settings.data)?);
        check_version(&data.raft(), settings.raft.newest_version)?;
        let bootstrap = raft_bootstrap(settings, &data, &place).map_err(StartError::Quarantine)?;
        let metrics = Metrics::install()?;
        let membership = Membership {
            this: data.node_id()?,
            address: place.address.clone(),
            peers: place.peers.clone(),
            joins: !bootstrap.is_initial_member && place.peers.is_empty(),
        };
        let runtime = Runtime::start(settings.node, membership, &data)?;
        let limited = runtime.handle(Input::Quotas(settings.quotas.clone()));
        debug_assert!(limited.is_ok(), "the node never refuses `Input::Quotas`");
        restore(&runtime, &data);
        let (peers, node_certificate) = cluster::peers(settings, &runtime, place.peers.clone())?;
        let group = Group::new(
            runtime.clone(),
            peers.clone(),
            bootstrap,
            settings.raft.clone(),
        )?;
        let connections = Connections::new(runtime.clone(), metrics.clone(), settings.connection);
        let (tls, certificate) = ClientTls::load(settings, &runtime, &place.address)?.unzip();
        let stop = CancellationToken::new();
        let udp =
            UdpPusher::open(settings.host, runtime.clone(), metrics.clone()).map_err(|cause| {
                StartError::Udp {
                    host: settings.host,
                    cause,
                }
            })?;
        let recorder = open_recorder(settings, &runtime, &data)?;
        let process = Process {
            stopping: stop.clone(),
            log,
            recorder: recorder.clone(),
        };

        let http = settings.http.clone();
        let auth = Authorizer::new(
            settings.auth,
            runtime.clone(),
            group.clone(),
            &settings.data,
        )?;
        let auth = Arc::new(
            auth.with_single_sign_on(settings.oidc.clone().map(OidcProvider::new).transpose()?),
        );
        let api = Api::new(
            connections.clone(),
            metrics.clone(),
            peers.clone(),
            group.clone(),
            process,
            http,
            auth.clone(),
        );
        let member_services = add_operator_service(group.routes(), api.ops.clone());
        let grpc = Grpc::new(
            connections.clone(),
            metrics.clone(),
            group.clone(),
            auth.clone(),
            api.watches().clone(),
        );
        let router = console::router(http::router(&api), auth.clone(), &settings.http);
        let app = Arc::new(App::new(
            connections.clone(),
            api.ops.bridges.clone(),
            grpc,
            router,
            settings,
        ));

        // These tasks go on while the node closes its ports, because it still has to inform the
        // other nodes.
        let ended = CancellationToken::new();
        let targets = settings.probe_targets;
        let deliver = OutputDelivery::new(
            runtime.clone(),
            connections.clone(),
            udp.clone(),
            peers.clone(),
            targets,
        );
        let loaded = deliver.loaded.clone();
        let left = deliver.left.clone();
        let mut tasks = JoinSet::new();
        let dns = start_dns(&mut tasks, &stop, settings, &runtime)?;
        cluster::set_dialing(&runtime, false);
        tasks.spawn(deliver.run(ended.clone()));
        tasks.spawn(until(ended.clone(), connections.clone().pass_acks()));
        tasks.spawn(until(ended.clone(), runtime.clone().monitor_saturation()));
        tasks.spawn(until(ended.clone(), notify_watchdog(runtime.clone())));
        tasks.spawn(until(stop.clone(), udp.clone().send()));
        tasks.spawn(until(stop.clone(), udp.read()));
        tasks.spawn(until(stop.clone(), connections.clone().detect()));
        tasks.spawn(until(
            stop.clone(),
            api.ops.bridges.clone().run(settings.kubernetes.clone()),
        ));
        tasks.spawn(until(stop.clone(), upkeep(api.ops.clone())));
        if let Some(interval) = settings.rebalance_interval {
            tasks.spawn(until(
                stop.clone(),
                api.ops.clone().rebalance_regularly(interval),
            ));
        }
        tasks.spawn(until(
            ended.clone(),
            runtime.clone().persist_clock_ceiling(data.clone()),
        ));
        tasks.spawn(until(
            stop.clone(),
            cluster_log::log_changes(runtime.clone(), recorder.clone()),
        ));
        tasks.spawn(until(
            ended.clone(),
            record(recorder.clone(), loaded.clone()),
        ));
        tasks.spawn(until(stop.clone(), runtime.write_journal(data.clone())));
        tasks.spawn(cluster::serve(
            peers.clone(),
            cluster_port,
            member_services,
            ended.clone(),
        ));
        tasks.spawn(until(
            stop.clone(),
            auth_tasks(settings, auth.clone(), connections.clone()),
        ));
        for certificate in certificate.into_iter().chain(node_certificate) {
            tasks.spawn(until(stop.clone(), certificate.run(api.ops.clone())));
        }
        tasks.spawn(until(
            stop.clone(),
            auth.clone().apply_admin_resets(settings.data.clone()),
        ));
        tasks.spawn(until(
            stop.clone(),
            redirect_clients(group.clone(), connections.clone()),
        ));
        tasks.spawn(group.spawn(ended.clone()).map_err(StartError::Thread)?);
        // The ports open only after the applied Raft state was loaded. Otherwise lists could lack
        // persistent instances.
        group.loaded().await;
        if group.is_removed() {
            return Err(StartError::Removed(settings.data.clone()));
        }
        // Only now does the node know all members. With those from its settings, it could finish
        // loading without the others.
        cluster::set_dialing(connections.runtime(), true);
        tasks.spawn(until(ended.clone(), peers.dial()));
        let dns = open_ports(&mut tasks, &stop, listeners, &app, tls.as_ref(), dns);
        let grace = settings.shutdown_grace;
        let signals = Signals {
            stop,
            ended,
            loaded,
            left,
        };
        Ok(Self {
            addresses,
            dns,
            connections,
            auth,
            recorder,
            data,
            signals,
            tasks,
            group,
            grace,
        })
    }

    /// The main address and the address for gRPC clients.
    pub fn addresses(&self) -> [SocketAddr; 2] {
        self.addresses
    }

    /// The address of the DNS server, if it is on.
    pub fn dns_address(&self) -> Option<SocketAddr> {
        self.dns
    }

    /// The connections of this node.
    pub fn connections(&self) -> &Arc<Connections> {
        &self.connections
    }

    /// Completes when the node is ready for clients: it has loaded the instances that other nodes
    /// know, it has no reason to refuse its persistent data, and a new cluster has created its
    /// first admin.
    pub fn ready(&self) -> impl Future<Output = ()> + use<> {
        let loaded = self.signals.loaded.clone();
        let auth = self.auth.clone();
        let group = self.group.clone();
        async move {
            loaded.cancelled().await;
            group.trusts_data().await;
            auth.ready().await;
        }
    }

    /// Waits until the node cannot go on, for example because it was removed or a task has
    /// panicked, and returns the reason. This does not stop the node; the caller must then call
    /// `stop`.
    pub async fn stop_cause(&mut self) -> StopCause {
        loop {
            tokio::select! {
                error = self.group.binary_too_old() => return StopCause::BinaryTooOld(error),
                error = self.group.stuck_store() => return StopCause::StuckStore(error),
                () = self.group.removed() => return StopCause::Removed,
                () = self.group.rolled_back() => return StopCause::RolledBack,
                Some(ended) = self.tasks.join_next() => {
                    if let Err(panic) = ended {
                        return StopCause::TaskFailed(panic);
                    }
                }
            }
        }
    }

    /// Gives these events to the flight recorder, after all that the engine has traced so far. Does
    /// nothing if the recorder is off.
    async fn record(&self, events: Vec<EventKind>) {
        if let Some(recorder) = &self.recorder {
            recorder.note(events).await;
        }
    }

    /// Stops the node. It hands over the Raft leadership, informs the other nodes, closes its ports
    /// and connections, stores what its clients publish, and ends its tasks.
    pub async fn stop(mut self) {
        let runtime = self.connections.runtime().clone();
        self.group.hand_over().await;
        let leaving = runtime.handle(Input::Leave);
        debug_assert!(leaving.is_ok(), "nothing to refuse");
        self.record(vec![EventKind::Stopping]).await;
        self.signals.stop.cancel();
        if timeout(LEAVE_TIMEOUT, self.signals.left.cancelled())
            .await
            .is_err()
        {
            tracing::warn!("not all members know that this node leaves; they will find out");
        }
        self.connections
            .reset_gradually(RESET_SLICES, self.grace / RESET_SLICES as u32)
            .await;
        self.record(Vec::new()).await;
        if let Err(error) = runtime.store_publications_now(&self.data).await {
            tracing::warn!(%error, "what clients published is not kept");
        }
        self.signals.ended.cancel();
        while self.tasks.join_next().await.is_some() {}
    }
}

/// Opens the flight recorder, if it is on.
fn open_recorder(
    settings: &ServerSettings,
    runtime: &Arc<Runtime>,
    data: &DataDir,
) -> Result<Option<Arc<FlightRecorder>>, StartError> {
    let open = |options| FlightRecorder::open(options, runtime.clone(), data);
    settings
        .recorder
        .map(open)
        .transpose()
        .map_err(|cause| StartError::Recorder {
            path: data.events(),
            cause,
        })
}

/// Runs the flight recorder for ever. Once the node has `loaded`, records the start, and restores
/// the known losses of instances from the recorded events. Returns at once if the recorder is off.
async fn record(recorder: Option<Arc<FlightRecorder>>, loaded: CancellationToken) {
    let Some(recorder) = recorder else { return };
    let begin = async {
        loaded.cancelled().await;
        recorder.note(vec![EventKind::Started]).await;
        recorder.recall_losses().await;
    };
    tokio::join!(begin, recorder.clone().run());
}

/// Opens the DNS port and spawns its task. `None` if DNS is off. It answers only after
/// [`open_ports`].
fn start_dns(
    tasks: &mut JoinSet<()>,
    stop: &CancellationToken,
    settings: &ServerSettings,
    runtime: &Arc<Runtime>,
) -> Result<Option<Dns>, StartError> {
    let Some(dns) = &settings.dns else {
        return Ok(None);
    };
    let failed = |cause| StartError::Listen {
        address: SocketAddr::new(settings.host, dns.port),
        cause,
    };
    let (dns, serving) = Dns::open(
        settings.host,
        dns,
        runtime.clone(),
        stop.clone().cancelled_owned(),
    )
    .map_err(failed)?;
    tasks.spawn(serving);
    Ok(Some(dns))
}

/// Spawns the tasks that accept clients on both listeners until `stop`, and lets the DNS server
/// begin to answer. Returns at once, with the address of the DNS server if there is one.
fn open_ports(
    tasks: &mut JoinSet<()>,
    stop: &CancellationToken,
    listeners: [TcpListener; 2],
    app: &Arc<App>,
    tls: Option<&Arc<ClientTls>>,
    dns: Option<Dns>,
) -> Option<SocketAddr> {
    for listener in listeners {
        tasks.spawn(until(
            stop.clone(),
            listen::accept(listener, app.clone(), tls.cloned()),
        ));
    }
    dns.map(|dns| dns.begin())
}

/// Wraps a background task, so that it stops when `end` is cancelled.
fn until(
    end: CancellationToken,
    work: impl Future<Output = ()> + Send + 'static,
) -> BoxFuture<'static, ()> {
    // All tasks have one type, so the compiler makes the code for spawning them once.
    end.run_until_cancelled_owned(work.boxed())
        .map(drop)
        .boxed()
}

/// Returns the background work of authentication as one future: it creates the first admin, applies
/// changes of permissions to connected clients, writes the numbers of refused requests to the audit
/// trail, and fetches the keys of the provider of single sign-on.
fn auth_tasks(
    settings: &ServerSettings,
    authorizer: Arc<Authorizer>,
    connections: Arc<Connections>,
) -> impl Future<Output = ()> + use<> {
    let password = settings
        .admin_password
        .as_ref()
        .map(|password| password.reveal().to_owned());
    let first_admin = FirstAdmin {
        authorizer: authorizer.clone(),
        dir: settings.data.clone(),
        password,
    };
    async move {
        tokio::join!(
            first_admin.create(),
            authorizer.clone().follow_changes(connections),
            authorizer.audit_refusals(),
            authorizer.follow_provider()
        );
    }
}

/// Asks all gRPC clients to reconnect to other nodes whenever this node stops serving persistent
/// data. The clients would keep old values otherwise. Never completes.
async fn redirect_clients(group: Arc<Group>, connections: Arc<Connections>) {
    loop {
        group.stopped_serving().await;
        connections.reset_surplus(0, &[]);
    }
}

/// Tells systemd regularly that the engine is live. Stays silent while the dispatcher hangs, so
/// that the watchdog of systemd fires. Returns at once unless the unit has `WatchdogSec`.
async fn notify_watchdog(runtime: Arc<Runtime>) {
    let Some(timeout) = process::watchdog_timeout() else {
        return;
    };
    loop {
        if runtime.is_live()
            && let Ok(Err(error)) = tokio::task::spawn_blocking(process::notify_watchdog).await
        {
            tracing::warn!(%error, "cannot notify the watchdog of systemd");
        }
        tokio::time::sleep(timeout / 4).await;
    }
}

/// Regularly samples the node's statistics for operators, and compacts the metrics. Never
/// completes.
async fn upkeep(ops: Arc<Ops>) {
    loop {
        ops.sample().await;
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        ops.metrics.upkeep();
    }
}

/// The address at which other nodes reach a node that listens on `address`: that address itself,
/// unless it is a wildcard. Then it is the IP that the system uses for outgoing connections, or
/// loopback if there is no route. Sends no packet.
fn reachable(address: SocketAddr) -> SocketAddr {
    if !address.ip().is_unspecified() {
        return address;
    }
    let (any, outside): (IpAddr, IpAddr) = match address {
        SocketAddr::V4(_) => (
            Ipv4Addr::UNSPECIFIED.into(),
            Ipv4Addr::new(192, 0, 2, 1).into(),
        ),
        SocketAddr::V6(_) => (
            Ipv6Addr::UNSPECIFIED.into(),
            Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into(),
        ),
    };
    let outgoing = std::net::UdpSocket::bind((any, 0)).and_then(|socket| {
        socket.connect((outside, 9))?;
        socket.local_addr()
    });
    let loopback = match address {
        SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
        SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
    };
    SocketAddr::new(
        outgoing.map_or(loopback, |outgoing| outgoing.ip()),
        address.port(),
    )
}

/// The address to which a listener is bound.
fn local(listener: &TcpListener) -> Result<SocketAddr, StartError> {
    let unknown = SocketAddr::from(([0, 0, 0, 0], 0));
    listener.local_addr().map_err(|cause| StartError::Listen {
        address: unknown,
        cause,
    })
}

/// With port 0 the node looks for free ports from here on. The ports are below the range for
/// outgoing connections. After a burst of connections thousands of ports in that range are in use
/// for a minute.
const FIRST_FREE_PORT: u16 = 30_000;
const FREE_PORTS: u16 = 1_000;

/// Listens on the main port, the gRPC port and the cluster port, and returns them in this order.
/// With `port` 0, searches for three free ports with the right offsets.
fn listen_all(host: IpAddr, port: u16) -> Result<([TcpListener; 2], TcpListener), StartError> {
    if port != 0 {
        let main = listen::bind(host, port)?;
        let grpc = listen::bind(host, port + GRPC_OFFSET)?;
        return Ok(([main, grpc], listen::bind(host, port + PEER_OFFSET)?));
    }
    // If this machine does not have the address, this fails with the right error.
    drop(listen::bind(host, 0)?);
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let own = (std::process::id() % u32::from(FREE_PORTS)) as u16;
    for _ in 0..FREE_PORTS {
        let port = FIRST_FREE_PORT
            + (own + NEXT.fetch_add(1, Ordering::Relaxed) % FREE_PORTS) % FREE_PORTS;
        let bind = |above| listen::bind(host, port + above);
        if let (Ok(main), Ok(grpc), Ok(cluster)) = (bind(0), bind(GRPC_OFFSET), bind(PEER_OFFSET)) {
            return Ok(([main, grpc], cluster));
        }
    }
    Err(StartError::NoFreePorts)
}

#[cfg(test)]
mod tests {
    use clap::{Args, FromArgMatches};

    use super::{settings::RawSettings, *};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_panic_of_a_background_task_stops_the_node() {
        let data = tempfile::tempdir().expect("a directory");
        let flags = [
            "roster",
            "--port",
            "0",
            "--data",
            data.path().to_str().expect("UTF-8"),
        ];
        let flags = RawSettings::augment_args(clap::Command::new("roster")).get_matches_from(flags);
        let settings = RawSettings::from_arg_matches(&flags)
            .expect("flags")
            .load(None)
            .expect("settings");
        let mut server = Server::start(&settings).await.expect("starts");
        // Like the journal writer, this task does its work on another thread.
        server.tasks.spawn(async {
            roster_runtime::propagate_panic(tokio::task::spawn_blocking(|| panic!("a bug")).await)
        });
        let cause = server.stop_cause().await;
        assert!(
            matches!(&cause, StopCause::TaskFailed(error) if error.to_string().contains("a bug")),
            "{cause:?}"
        );
        server.stop().await;
    }
}
