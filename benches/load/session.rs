//! What every workload needs: the servers, the counters, the progress bar and service names. No two
//! runs use the same service names, so a run never sees the instances of an earlier one.

use std::{
    io::IsTerminal,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context, Result, bail, ensure};
use futures_util::{StreamExt, stream};
use indicatif::{ProgressBar, ProgressStyle};
use roster_harness::client::{
    CallCounters, NacosClient, PushCallback, ServerEndpoint, ignore_pushes,
};
use roster_model::{ContextPath, GRPC_OFFSET};
use roster_process::{ResourceMeter, ResourceUsage, login_of_commands};
use tokio::time;

use super::{
    http::{HttpCaller, message},
    persist::TemporaryCluster,
    report::RunResult,
};

const DEFAULT_PORT: u16 = 8848;
/// Longest wait for a temporary node to start.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_millis(50);
/// How many connections are opened at the same time. With more, the limit would be the kernel's
/// queue for new connections.
const CONNECTING_AT_ONCE: usize = 32;

/// The servers to measure: one server, or the nodes of one cluster.
#[derive(Clone)]
pub struct BenchTarget {
    pub name: String,
    nodes: Vec<BenchNode>,
    /// Context path of their HTTP API.
    pub context: ContextPath,
    pub timeout: Duration,
    /// Their process ids on this machine. May be empty.
    pub pids: Vec<u32>,
}

/// The addresses of a server.
#[derive(Clone)]
pub struct BenchNode {
    pub name: String,
    pub address: ServerEndpoint,
}

impl BenchTarget {
    /// Builds a target from the `host[:port]` of its nodes. Fails if there is no node.
    pub fn parse(servers: &[String], pids: Vec<u32>, timeout: Duration) -> Result<Self> {
        let nodes: Vec<BenchNode> = servers
            .iter()
            .map(|server| BenchNode::parse(server, timeout))
            .collect::<Result<_>>()?;
        ensure!(!nodes.is_empty(), "no server is given");
        let names: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
        Ok(Self {
            name: names.join(","),
            nodes,
            context: ContextPath::default(),
            timeout,
            pids,
        })
    }

    /// Sets whether gRPC clients announce that they can decode gzip. They do by default.
    pub(crate) fn accepting_gzip(mut self, accepts: bool) -> Self {
        for node in &mut self.nodes {
            node.address.accepts_gzip = accepts;
        }
        self
    }

    /// A target with the same settings for the nodes of a temporary cluster.
    pub(crate) fn for_cluster(&self, cluster: &TemporaryCluster) -> Result<Self> {
        let accepts_gzip = self.node(0).address.accepts_gzip;
        Ok(
            Self::parse(&cluster.addresses(), cluster.pids(), self.timeout)?
                .accepting_gzip(accepts_gzip),
        )
    }

    /// The number of nodes.
    pub fn size(&self) -> usize {
        self.nodes.len()
    }

    /// Returns a node. Numbers above the last node start again at the first.
    pub fn node(&self, number: usize) -> &BenchNode {
        &self.nodes[number % self.nodes.len()]
    }
}

impl BenchNode {
    /// Parses `host[:port]`, where the port is the main port and 8848 by default, and derives the
    /// gRPC endpoint from it.
    fn parse(server: &str, timeout: Duration) -> Result<Self> {
        let (host, port) = match server.rsplit_once(':') {
            // Two colons in a row are part of an IPv6 address.
            Some((host, port)) if !host.ends_with(':') => {
                let port = port
                    .parse()
                    .with_context(|| format!("--server {server}: {port} is not a port number"))?;
                (host, port)
            }
            _ => (server, DEFAULT_PORT),
        };

        let Some(grpc_port) = port.checked_add(GRPC_OFFSET) else {
            bail!(
                "--server {server}: the main port must be lower, because the gRPC port is \
                 {GRPC_OFFSET} above it"
            );
        };
        ensure!(!host.is_empty(), "--server {server}: the host is missing");

        let address = ServerEndpoint::new(format!("http://{host}:{grpc_port}"), timeout);
        Ok(Self {
            name: format!("{host}:{port}"),
            address,
        })
    }
}

/// One run against one server or cluster.
pub struct BenchSession {
    pub target: BenchTarget,
    pub tally: Arc<CallCounters>,
    pub progress: ProgressBar,
    id: String,
    /// The node that was started for this run, if any. It stops with the session.
    _node: Option<TemporaryCluster>,
}

impl BenchSession {
    /// Creates a session with unique service names. Shows a progress bar on a terminal, unless
    /// `quiet`.
    pub fn new(target: BenchTarget, quiet: bool) -> Self {
        let progress = if quiet || !std::io::stderr().is_terminal() {
            ProgressBar::hidden()
        } else {
            ProgressBar::new(0)
        };
        let millis = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(0, |age| age.as_millis());
        // Milliseconds have eleven digits until the year 2527, so all messages have the same size.
        Self {
            target,
            tally: Arc::default(),
            progress,
            id: format!("{millis:011x}"),
            _node: None,
        }
    }

    /// Creates a session for another run against the same servers, with new counters. `run` becomes
    /// part of its service names, so each run needs another number.
    pub fn next_run(&self, run: usize) -> Self {
        let target = self.target.clone();
        let progress = self.progress.clone();
        Self {
            target,
            tally: Arc::default(),
            progress,
            id: format!("{}-{run}", self.id),
            _node: None,
        }
    }

    /// Creates a session for another run against the temporary `node`, and waits until that node
    /// accepts a client. Returns the session, which stops the node when it is dropped, and the
    /// client. Fails after `START_TIMEOUT`.
    pub(crate) async fn with_node(
        &self,
        run: usize,
        node: TemporaryCluster,
    ) -> Result<(Self, NacosClient)> {
        let target = self.target.for_cluster(&node)?;
        let session = Self {
            target,
            _node: Some(node),
            ..self.next_run(run)
        };

        session.show_phase("starting", 0);
        let until = time::Instant::now() + START_TIMEOUT;
        loop {
            match session.connect().await {
                Ok(client) => return Ok((session, client)),
                Err(error) if time::Instant::now() >= until => {
                    return Err(error.context("the node did not start in time"));
                }
                Err(_) => time::sleep(RETRY).await,
            }
        }
    }

    /// Logs in with the credentials from the environment (`ROSTER_LOGIN`, or else
    /// `ROSTER_ADMIN_PASSWORD`), and stores the token for later connections to all nodes. Does
    /// nothing without credentials.
    pub async fn log_in(&mut self) -> Result<()> {
        let Some((user, password)) = login_of_commands()? else {
            return Ok(());
        };
        let answer = HttpCaller::new(self, 0)
            .call(message::login(&user, &password))
            .await
            .context("cannot log in")?;
        let token = message::token(&answer)?;
        for node in &mut self.target.nodes {
            node.address.token.set(token.clone());
        }
        Ok(())
    }

    /// The name of the service with this number. It is unique to this run.
    pub fn service(&self, number: usize) -> String {
        format!("bench-{}-{number:05}", self.id)
    }

    /// The names of the first `count` services.
    pub(crate) fn services(&self, count: usize) -> Arc<Vec<String>> {
        Arc::new((0..count).map(|number| self.service(number)).collect())
    }

    /// The value of a metric without labels at a node. `None` if the node does not answer, or has
    /// no such metric.
    pub(crate) async fn metric(&self, node: usize, name: &str) -> Option<f64> {
        let page = HttpCaller::new(self, node)
            .call(message::metrics())
            .await
            .ok()?;
        let page = String::from_utf8_lossy(&page);
        page.lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    }

    /// Starts to measure the time, and the CPU and memory of the servers.
    pub(crate) fn meter(&self) -> Result<ResourceMeter> {
        ResourceMeter::start(&self.target.pids)
    }

    /// Restarts the progress bar with the label `name` and a total of `length`, which is 0 if it is
    /// unknown.
    pub fn show_phase(&self, name: &'static str, length: u64) {
        let template = if length == 0 {
            "{msg:12} {pos}"
        } else {
            "{msg:12} {wide_bar} {pos}/{len}"
        };
        if let Ok(style) = ProgressStyle::with_template(template) {
            self.progress.set_style(style);
        }
        self.progress.reset();
        self.progress.set_message(name);
        self.progress.set_length(length);
    }

    /// Connects a client without subscriptions to the first node.
    pub async fn connect(&self) -> Result<NacosClient> {
        Ok(NacosClient::connect(
            &self.target.node(0).address,
            Arc::clone(&self.tally),
            ignore_pushes(),
        )
        .await?)
    }

    /// Connects `count` gRPC clients, spread over all nodes. `on_push` gives the push callback for
    /// each index. Fails if any connection fails, because fewer clients would be another workload.
    pub(crate) async fn connect_all(
        &self,
        count: usize,
        on_push: impl Fn(usize) -> PushCallback,
    ) -> Result<Vec<NacosClient>> {
        self.connect_to(count, |index| self.target.node(index), on_push)
            .await
    }

    /// Connects `count` gRPC clients, and returns them in the order of their indices. `node_for`
    /// and `callback_for` give the node and the push callback for each index. Fails if any
    /// connection fails.
    pub(crate) async fn connect_to<'a>(
        &self,
        count: usize,
        node_for: impl Fn(usize) -> &'a BenchNode,
        callback_for: impl Fn(usize) -> PushCallback,
    ) -> Result<Vec<NacosClient>> {
        self.show_phase("connecting", count as u64);

        // The stream is lazy, so a task starts only when the buffer has room for it.
        let opening = stream::iter(0..count).map(|index| {
            let address = node_for(index).address.clone();
            let tally = Arc::clone(&self.tally);
            let on_push = callback_for(index);
            tokio::spawn(async move { NacosClient::connect(&address, tally, on_push).await })
        });
        let mut opening = opening.buffered(CONNECTING_AT_ONCE);

        let mut clients = Vec::with_capacity(count);
        while let Some(opened) = opening.next().await {
            let client = opened.context("a connecting task panicked")?;
            clients.push(client.with_context(|| format!("connection {}", clients.len()))?);
            self.progress.inc(1);
        }
        Ok(clients)
    }

    /// Waits until a query of `service` returns exactly `hosts` instances, and fails after the
    /// session's timeout. The Java server answers a registration before queries show it.
    pub async fn wait_for_list(
        &self,
        client: &NacosClient,
        service: &str,
        hosts: usize,
    ) -> Result<()> {
        let deadline = time::Instant::now() + self.target.timeout;
        loop {
            let found = client.query(service).await?.hosts.len();
            if found == hosts {
                return Ok(());
            }
            ensure!(
                time::Instant::now() < deadline,
                "{service} has {found} of {hosts} instances"
            );
            time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Creates the result of this run, with `ops` operations and the failures that the session has
    /// counted so far. `usage` must cover the same time as `ops`.
    pub(crate) fn result(&self, ops: u64, usage: &ResourceUsage) -> RunResult {
        RunResult::new(&self.target.name, ops, usage, &self.tally)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn uri(server: &str) -> Result<String> {
        BenchNode::parse(server, Duration::from_secs(1)).map(|node| node.address.uri)
    }

    #[test]
    fn the_grpc_port_is_above_the_main_port() {
        assert_eq!(uri("127.0.0.1:8848").unwrap(), "http://127.0.0.1:9848");
        assert_eq!(uri("registry").unwrap(), "http://registry:9848");
        assert_eq!(uri("[::1]:7000").unwrap(), "http://[::1]:8000");
    }

    #[test]
    fn impossible_servers_are_rejected() {
        assert!(uri("host:port").is_err());
        assert!(uri("host:65000").is_err());
        assert!(uri(":8848").is_err());
    }

    #[test]
    fn nodes_are_taken_in_turn() {
        let target =
            BenchTarget::parse(&["a".into(), "b:7".into()], Vec::new(), Duration::ZERO).unwrap();
        assert_eq!((target.name.as_str(), target.size()), ("a:8848,b:7", 2));
        assert_eq!(
            [0, 1, 2].map(|number| target.node(number).name.as_str()),
            ["a:8848", "b:7", "a:8848"]
        );
        assert!(BenchTarget::parse(&[], Vec::new(), Duration::ZERO).is_err());
    }

    #[test]
    fn names_of_a_run_are_distinct() {
        let session = BenchSession::new(
            BenchTarget::parse(&["h".into()], Vec::new(), Duration::ZERO).unwrap(),
            true,
        );
        assert_ne!(session.service(1), session.service(2));
    }
}
