//! Nodes as processes, and clusters of three. Nodes are killed when dropped. If the test fails,
//! they print the end of their logs.

use std::{
    fs::{self},
    net::{Ipv4Addr, SocketAddr},
    ops::Deref,
    path::{Path, PathBuf},
    process::ExitStatus,
    sync::Arc,
};

use roster_chaos::shim::{Shim, ShimFault};
use roster_harness::proxy::ProxyLinks;
use roster_model::{GRPC_OFFSET, PEER_OFFSET};
use roster_process::{ChildProcess, NodeLauncher, free_ports};
use roster_test_support::Timers;
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use super::{DEADLINE, FakeSdk, Node, POLL_PAUSE, eventually, leader, roster, until};
use crate::TIMERS;

/// The number of log lines that are printed when a test fails.
const SHOWN_LINES: usize = 40;

/// For a test with [`Timers::Production`] whose writes must not fail on a busy machine.
pub const LONG_WRITE_TIMEOUT: &[&str] = &["--write-timeout", "10s"];
/// For a test with [`Timers::Generous`] that waits until a request fails without a quorum.
pub const SHORT_WRITE_TIMEOUT: &[&str] = &["--write-timeout", "2500ms"];
/// For a test with [`Timers::Generous`] that waits until a node counts as down.
pub const SHORT_SUSPECT_TIMEOUT: &[&str] = &["--peer-suspect-timeout", "2s"];
/// For a test with [`Timers::Generous`] that waits for an election after a loss of the quorum.
pub const SHORT_ELECTION_TIMEOUT: &[&str] = &["--raft-election-timeout", "650ms"];
/// Keeps a follower from starting an election when a slow machine delays the leader's heartbeats.
const LONG_ELECTION_TIMEOUT: &[&str] = &["--raft-election-timeout", "10s"];

/// How a node is started.
#[derive(Clone, Debug, Default)]
pub struct Launch {
    pub port: u16,
    pub peers: String,
    pub data: PathBuf,
    pub more: Vec<String>,
    /// A library to preload. It simulates faults of the disk and the clock.
    pub preloaded: Option<PathBuf>,
}

impl Launch {
    /// A node on a free port that bootstraps a cluster alone.
    pub fn single(data: PathBuf) -> Self {
        Self {
            port: free_ports(1).expect("a free port")[0],
            data,
            ..Self::default()
        }
    }

    /// A node on a free port that joins the cluster of these members.
    pub fn joining(data: PathBuf, members: &str) -> Self {
        let mut launch = Self::single(data);
        let address = format!("127.0.0.1:{}", launch.port);
        launch.more = ["--join", members, "--advertise", &address]
            .map(str::to_owned)
            .into();
        launch
    }
}

/// A node in a child process.
pub struct NodeProcess {
    node: Node,
    pub launch: Launch,
    shim: Option<Shim>,
    child: ChildProcess,
}

impl Deref for NodeProcess {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}

impl NodeProcess {
    /// Waits up to [`DEADLINE`] for each response, also with the production timers. For a test that
    /// loads the node, and never pauses it.
    pub fn allow_slow_responses(&mut self) {
        self.node = Node::at(self.http_port(), self.grpc_port(), DEADLINE);
    }

    pub fn start(launch: Launch) -> Self {
        let (page, root) = (launch.data.with_extension("page"), launch.data.join("raft"));
        let shim = launch
            .preloaded
            .as_ref()
            .map(|library| Shim::new(library, page, root).expect("a page"));
        let child = spawn(&launch, shim.as_ref());
        Self {
            node: Node::at(
                launch.port,
                launch.port + GRPC_OFFSET,
                TIMERS.request_timeout(),
            ),
            launch,
            shim,
            child,
        }
    }

    /// Starts a node with its data in `data`. It joins the cluster of these members, or bootstraps
    /// one alone.
    pub fn start_in(data: PathBuf, members: Option<&str>) -> Self {
        Self::start(match members {
            Some(members) => Launch::joining(data, members),
            None => Launch::single(data),
        })
    }

    /// Starts a cluster of one node with more arguments, and waits until it leads.
    pub async fn start_single(data: PathBuf, more: &[&str]) -> Self {
        let mut launch = Launch::single(data);
        let mut arguments = more.to_vec();
        if TIMERS == Timers::Production {
            arguments.extend(LONG_WRITE_TIMEOUT);
        }
        launch.more = arguments.into_iter().map(str::to_owned).collect();

        let node = Self::start(launch);
        node.wait_until_ready().await;
        leader(std::slice::from_ref(&node)).await;
        node
    }

    /// Starts the process again with the same settings and data.
    pub fn start_again(&mut self) {
        self.child = spawn(&self.launch, self.shim.as_ref());
    }

    pub fn pid(&self) -> u32 {
        self.child.0.id()
    }

    pub fn signal(&self, signal: Signal) {
        self.child.signal(signal).expect("a process");
    }

    pub fn kill(&mut self) {
        self.child.0.kill().expect("a process");
        self.child.0.wait().expect("a process");
    }

    /// Sends SIGTERM and waits until the process has stopped.
    pub async fn stop(&mut self) {
        self.signal(Signal::TERM);
        let status = until("it stops", DEADLINE, async || self.has_ended()).await;
        assert!(status.success(), "{status}");
    }

    pub fn has_ended(&mut self) -> Option<ExitStatus> {
        self.child.0.try_wait().expect("a process")
    }

    /// Connects a gRPC client with the name and version of an SDK.
    pub async fn connect(&self, agent: &str) -> FakeSdk {
        FakeSdk::connect(self.launch.port, agent)
            .await
            .expect("connects")
    }

    /// Starts a fault of the disk or the clock.
    pub fn start_fault(&self, wrong: ShimFault) {
        self.shim
            .as_ref()
            .expect("a preloaded library")
            .set(wrong)
            .expect("writes");
    }

    /// From the next start on, faults hit only the files in this folder of the data directory.
    pub fn limit_faults_to(&mut self, folder: &str) {
        let Launch {
            preloaded, data, ..
        } = &self.launch;
        let library = preloaded.as_ref().expect("a preloaded library");
        let shim = Shim::new(library, data.with_extension("page"), data.join(folder));
        self.shim = Some(shim.expect("a page"));
    }

    /// From the next start on, the log is in this folder of the data directory, where faults can
    /// hit it.
    pub fn move_log_to(&self, folder: &str) {
        let link = log_file(&self.launch.data);
        let file = self.launch.data.join(folder).join("stderr");
        fs::rename(&link, &file).expect("a log");
        std::os::unix::fs::symlink(file, link).expect("a link");
    }

    pub fn log(&self) -> String {
        fs::read_to_string(log_file(&self.launch.data)).unwrap_or_default()
    }
}

fn log_file(data: &Path) -> PathBuf {
    data.with_extension("log")
}

fn spawn(launch: &Launch, shim: Option<&Shim>) -> ChildProcess {
    let mut launcher = NodeLauncher::new(roster(), launch.port, &launch.data)
        .log_to(&log_file(&launch.data))
        .expect("a file");
    launcher
        .command
        .envs(TIMERS.variables())
        .args(["--peers", &launch.peers])
        .args(&launch.more);
    if let Some(shim) = shim {
        shim.preload_into(&mut launcher.command);
    }
    launcher.start().expect("starts")
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.log();
            let from = log.lines().count().saturating_sub(SHOWN_LINES);
            eprintln!("-- log of {}:", self.address);
            log.lines()
                .skip(from)
                .for_each(|line| eprintln!("   {line}"));
        }
    }
}

/// Adds a generous election timeout to the arguments of a node, unless they have their own.
///
/// The founder keeps the default. Its first election only tells the others their member ids, so
/// each new cluster waits for the founder's timeout once. As the leader it needs that timer no more.
fn with_election_timeout(arguments: &[&str], is_founder: bool) -> Vec<String> {
    let mut arguments = arguments.to_vec();
    let has_own = arguments.contains(&LONG_ELECTION_TIMEOUT[0]);
    if TIMERS == Timers::Generous && !is_founder && !has_own {
        arguments.extend(LONG_ELECTION_TIMEOUT);
    }
    arguments.into_iter().map(str::to_owned).collect()
}

/// Three nodes and their data directories.
pub struct Cluster {
    pub nodes: Vec<NodeProcess>,
    _data: TempDir,
}

impl Cluster {
    /// Starts three nodes and waits until they are ready and connected.
    pub async fn start() -> Self {
        Self::start_with(&[]).await
    }

    /// The same, with more arguments for each node.
    pub async fn start_with(more: &[&str]) -> Self {
        for _ in 0..5 {
            let cluster = Self::launch(&[more; 3]);
            if let Some(started) = cluster.started().await {
                return started;
            }
        }
        panic!("all ports are taken");
    }

    /// Starts three processes, each with its own additional arguments.
    pub fn launch(more: &[&[&str]; 3]) -> Self {
        Self::launch_with(more, None)
    }

    /// The same with a library to preload.
    pub fn launch_with(more: &[&[&str]; 3], preloaded: Option<&Path>) -> Self {
        let data = tempfile::tempdir().expect("a directory");
        let mut ports = free_ports(3).expect("free ports");
        // The node with the lowest address founds the Raft group.
        ports.sort_unstable();
        let addresses: Vec<String> = ports
            .iter()
            .map(|port| format!("127.0.0.1:{port}"))
            .collect();
        let launch = |number: usize| Launch {
            port: ports[number],
            peers: addresses.join(","),
            data: data.path().join(format!("node{number}")),
            more: with_election_timeout(more[number], number == 0),
            preloaded: preloaded.map(Path::to_owned),
        };
        let nodes = (0..3)
            .map(|number| NodeProcess::start(launch(number)))
            .collect();
        Self { nodes, _data: data }
    }

    /// Three nodes that reach each other only over links that can be cut.
    pub async fn start_linked() -> (Self, Arc<ProxyLinks>) {
        Self::start_linked_with(&[]).await
    }

    /// The same, with more arguments for each node.
    pub async fn start_linked_with(more: &[&str]) -> (Self, Arc<ProxyLinks>) {
        let (data, links) = (
            tempfile::tempdir().expect("a directory"),
            ProxyLinks::new(3),
        );
        let ports = free_ports(3).expect("free ports");
        let proxy_ports = free_ports(3).expect("free ports");
        let known: Vec<String> = proxy_ports
            .iter()
            .map(|port| format!("127.0.0.1:{port}"))
            .collect();
        let mut nodes = Vec::new();
        for (number, port) in ports.into_iter().enumerate() {
            let [proxy, real] = [proxy_ports[number], port]
                .map(|main| SocketAddr::from((Ipv4Addr::LOCALHOST, main + PEER_OFFSET)));
            links
                .serve(number, proxy, real)
                .await
                .expect("listens between the nodes");
            let arguments = [&["--advertise", known[number].as_str()], more].concat();
            let node = NodeProcess::start(Launch {
                port,
                peers: known.join(","),
                data: data.path().join(format!("node{number}")),
                more: arguments.into_iter().map(str::to_owned).collect(),
                preloaded: None,
            });
            nodes.push(node);
        }
        let cluster = Self { nodes, _data: data };
        cluster.wait_until_whole().await;
        (cluster, links)
    }

    /// `None` if another program took one of the ports.
    async fn started(mut self) -> Option<Self> {
        let end = Instant::now() + DEADLINE;
        while !self.is_whole().await {
            if self.nodes.iter_mut().any(|node| node.has_ended().is_some()) {
                let taken = self
                    .nodes
                    .iter()
                    .any(|node| node.log().contains("cannot listen on"));
                assert!(taken, "a node ended: {}", self.nodes[0].log());
                return None;
            }
            assert!(Instant::now() < end, "no cluster");
            sleep(POLL_PAUSE).await;
        }
        Some(self)
    }

    /// Whether all nodes are ready, have a leader, and are connected to each other.
    pub async fn is_whole(&self) -> bool {
        for node in &self.nodes {
            let Some(cluster) = node.cluster().await else {
                return false;
            };
            // A restarted node that finds no leader within `unstable_recovery_limit` is ready
            // before it has caught up.
            let own_state = cluster["health"]["nodes"][0]["state"].as_str();
            if matches!(own_state, Some("joining" | "no-leader" | "catching-up")) {
                return false;
            }

            let members = cluster["peers"].as_array().expect("members");
            let is_there = |member: &Value| {
                member["connected"] == true
                    && member["state"] == "up"
                    && member["phase"] == "serving"
            };
            if !members.iter().all(is_there) || !node.is_ready().await {
                return false;
            }
        }
        true
    }

    pub async fn wait_until_whole(&self) {
        eventually("the cluster is whole", async || self.is_whole().await).await;
    }

    pub fn all(&self) -> Vec<&NodeProcess> {
        self.nodes.iter().collect()
    }

    /// The addresses of all nodes, separated by commas.
    pub fn addresses(&self) -> String {
        let addresses: Vec<&str> = self
            .nodes
            .iter()
            .map(|node| node.address.as_str())
            .collect();
        addresses.join(",")
    }
}
