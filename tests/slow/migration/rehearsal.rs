//! Applications with the official Rust client move one by one, and back, while they call each other
//! and things fail.

use std::{mem, sync::Arc, time::Duration};

use nacos_sdk::api::naming::{NamingService, ServiceInstance};
use parking_lot::Mutex;
use roster_model::GRPC_OFFSET;
use roster_process::free_ports;
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::sleep,
};

use super::{Operator, nacos::ScriptedNacos};
use crate::support::{
    Cluster, DEADLINE, LONG_WRITE_TIMEOUT, Listener, MACHINE, NodeProcess, Ports, client,
    eventually, subscribe, until,
};

const SERVICE: &str = "orders";
const PROVIDERS: usize = 3;

enum Source {
    Scripted(ScriptedNacos),
    Roster(Box<NodeProcess>, TempDir),
}

impl Source {
    fn port(&self) -> u16 {
        match self {
            Self::Scripted(nacos) => nacos.port,
            Self::Roster(node, _) => node.launch.port,
        }
    }

    async fn restart_empty(&mut self) {
        match self {
            Self::Scripted(nacos) => {
                nacos.state().restart();
                nacos.wait_for("ServerCheckRequest", 3).await;
                nacos.state().is_starting = false;
            }
            Self::Roster(node, data) => {
                node.kill();
                node.launch.data = data.path().join("empty");
                node.start_again();
                node.wait_until_ready().await;
            }
        }
    }
}

/// Forwards a main port and its gRPC port until the tasks end.
pub(super) async fn link(from: u16, to: u16) -> JoinSet<()> {
    balance(from, &[to]).await
}

/// Like [`link`], but gives the connections to several servers in turn.
pub(super) async fn balance(from: u16, servers: &[u16]) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    for offset in [0, GRPC_OFFSET] {
        // A process that another test is just starting has a copy of the former listener, until it
        // runs its program.
        eventually("the port is free", async || {
            roster_process::is_free_port(from + offset)
        })
        .await;
        let listener = TcpListener::bind(("127.0.0.1", from + offset))
            .await
            .expect("listens");
        let mut turns = Vec::from(servers).into_iter().cycle();
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((mut near, _)) = listener.accept().await {
                let to = turns.next().expect("a server");
                connections.spawn(async move {
                    copy_bidirectional(
                        &mut near,
                        &mut TcpStream::connect(("127.0.0.1", to + offset)).await?,
                    )
                    .await
                });
            }
        });
    }
    tasks
}

/// Answers each call with its port, until it is dropped.
struct Provider {
    port: u16,
    sdk: NamingService,
    _server: JoinSet<()>,
}

impl Provider {
    async fn start(registry: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("listens");
        let port = listener.local_addr().expect("an address").port();
        let serve = async move {
            while let Ok((mut caller, _)) = listener.accept().await {
                // The caller notices a failure.
                let _ = caller.write_u16(port).await;
            }
        };
        let this = Self {
            port,
            sdk: client(registry).await,
            _server: JoinSet::from_iter([serve]),
        };
        this.sdk
            .register_instance(SERVICE.into(), None, this.instance())
            .await
            .expect("registers");
        this
    }

    fn instance(&self) -> ServiceInstance {
        ServiceInstance {
            ip: "127.0.0.1".into(),
            port: self.port.into(),
            ..ServiceInstance::default()
        }
    }
}

#[derive(Default)]
struct Calls {
    count: usize,
    /// The providers that have answered in the last turn.
    last: Ports,
    failures: Vec<String>,
}

/// Calls all providers of its list, again and again. A list that is too short, or has an address
/// twice, is a failure too.
struct Consumer {
    sdk: NamingService,
    calls: Arc<Mutex<Calls>>,
    /// Records each list that the SDK receives, including lists that are replaced before the
    /// consumer calls them.
    listener: Arc<Listener>,
    task: JoinSet<()>,
}

impl Consumer {
    async fn start(registry: &str) -> Self {
        let (sdk, calls) = (client(registry).await, Arc::<Mutex<Calls>>::default());
        let (listener, noted, caller) =
            (subscribe(&sdk, SERVICE).await, calls.clone(), sdk.clone());
        let call = async move {
            loop {
                let list = caller
                    .select_instances(SERVICE.into(), None, Vec::new(), true, true)
                    .await
                    .unwrap_or_default();
                let mut answered = Ports::new();
                for one in &list {
                    answered.extend(
                        async {
                            TcpStream::connect(one.ip_and_port())
                                .await?
                                .read_u16()
                                .await
                        }
                        .await,
                    );
                }
                {
                    let mut calls = noted.lock();
                    if answered.len() < list.len().max(PROVIDERS) {
                        calls.failures.push(format!(
                            "{answered:?} have answered, of {} listed",
                            list.len()
                        ));
                    }
                    (calls.count, calls.last) = (calls.count + list.len(), answered);
                }
                sleep(Duration::from_millis(50)).await;
            }
        };
        Self {
            sdk,
            calls,
            listener,
            task: JoinSet::from_iter([call]),
        }
    }

    /// Ends the calls and the subscription. Dropping the consumer is not enough: the Rust SDK keeps
    /// its connection open, and `migrate abort` rejects while a subscriber would lose all its
    /// instances.
    async fn stop(mut self) {
        self.task.shutdown().await;
        self.never_failed();
        self.sdk
            .unsubscribe(SERVICE.into(), None, Vec::new(), self.listener)
            .await
            .expect("unsubscribes");
    }

    fn never_failed(&self) {
        let (calls, lists) = (self.calls.lock(), self.listener.lists());
        assert!(
            calls.count > 0 && calls.failures.is_empty(),
            "{:?}",
            calls.failures.first()
        );
        assert!(
            lists.iter().all(|list| list.len() >= PROVIDERS),
            "{lists:?}"
        );
    }
}

#[derive(Default)]
struct Applications {
    providers: Vec<Provider>,
    consumers: Vec<Consumer>,
}

impl Applications {
    /// Waits until each consumer calls exactly the providers that run.
    async fn settle(&self) {
        let ports: Ports = self.providers.iter().map(|one| one.port).collect();
        for consumer in &self.consumers {
            consumer.calls.lock().last.clear();
            eventually("a consumer calls all providers", async || {
                consumer.calls.lock().last == ports
            })
            .await;
        }
    }

    /// A rolling update of the oldest provider.
    async fn move_provider(&mut self, to: &str) {
        self.providers.push(Provider::start(to).await);
        self.settle().await;
        let old = self.providers.remove(0);
        old.sdk
            .deregister_instance(SERVICE.into(), None, old.instance())
            .await
            .expect("deregisters");
        self.settle().await;
    }

    async fn move_consumer(&mut self, index: usize, to: &str) {
        let moved = Consumer::start(to).await;
        mem::replace(&mut self.consumers[index], moved).stop().await;
        self.settle().await;
    }
}

/// Waits until the source lists so many providers of its own, and two nodes register the others
/// there.
async fn follows(cli: &Operator, imported: usize) {
    // The client needs long to connect again.
    until("both sides are equal", 3 * DEADLINE, async || {
        sleep(Duration::from_millis(200)).await;
        let status = cli.status().await;
        let has_all = status["imported"] == imported && status["exported"] == PROVIDERS - imported;
        (has_all && status["state"] == "following" && status["exporters"][1].is_string())
            .then_some(())
    })
    .await;
}

/// Waits until a registry lists all providers.
async fn lists_all(registry: &str, apps: &Applications) {
    let (sdk, ports) = (
        client(registry).await,
        apps.providers.iter().map(|one| one.port).collect(),
    );
    subscribe(&sdk, SERVICE)
        .await
        .wait_for(&ports, DEADLINE)
        .await;
}

async fn rehearse(mut source: Source) {
    let (mut cluster, port) = (
        Cluster::start_with(LONG_WRITE_TIMEOUT).await,
        free_ports(1).expect("a free port")[0],
    );
    let (mut line, old) = (
        link(port, source.port()).await,
        format!("127.0.0.1:{}", source.port()),
    );
    let (mut cli, mut apps) = (
        Operator::new(&cluster.nodes[0], port),
        Applications::default(),
    );
    if matches!(source, Source::Roster(..)) {
        cli.source_login.clear();
    }
    for _ in 0..PROVIDERS {
        apps.providers.push(Provider::start(&old).await);
    }
    lists_all(&old, &apps).await;
    apps.consumers = vec![Consumer::start(&old).await, Consumer::start(&old).await];
    cli.ok("migrate start URL --retain-missing 2m", &["imported: 3"])
        .await;
    let mirror = cli.status().await["node"].take();
    let mirror = cluster
        .nodes
        .iter()
        .position(|node| mirror == node.address)
        .expect("a node mirrors");
    let new = cluster.nodes[(mirror + 1) % 3].address.clone();
    cli.server.clone_from(&new);
    apps.move_provider(&new).await;
    apps.move_consumer(0, &new).await;
    follows(&cli, 2).await;

    // Thanks to the second exporting node, the consumer at the source misses nothing either.
    cluster.nodes[mirror].kill();
    follows(&cli, 2).await;
    apps.move_provider(&new).await;
    cluster.nodes[mirror].start_again();
    cluster.wait_until_whole().await;
    cli.status_says(&format!("read by {}", cluster.nodes[mirror].address))
        .await;
    follows(&cli, 1).await;
    apps.move_consumer(1, &new).await;

    line.shutdown().await;
    cli.status_says("nacos: stale").await;
    apps.settle().await;
    let _line = link(port, source.port()).await;
    follows(&cli, 1).await;
    source.restart_empty().await;
    follows(&cli, 1).await;
    lists_all(&old, &apps).await;
    follows(&cli, 1).await;

    apps.move_consumer(0, &old).await;
    apps.move_provider(&new).await;
    follows(&cli, 0).await;
    for _ in 0..PROVIDERS {
        apps.move_provider(&old).await;
    }
    apps.move_consumer(1, &old).await;
    cli.until("migrate abort", "aborted").await;
    crate::support::all_show(&cluster.all(), SERVICE, &Ports::new(), DEADLINE).await;
    apps.settle().await;
    apps.consumers.iter().for_each(Consumer::never_failed);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn applications_move_and_return_without_a_failed_call() {
    let _machine = MACHINE.read().await;
    let scripted = async |version| {
        let nacos = ScriptedNacos::start(version).await;
        nacos.state().clients_log_in = false;
        rehearse(Source::Scripted(nacos)).await;
    };
    let second_roster = async {
        let data = tempfile::tempdir().expect("a directory");
        let node = NodeProcess::start_in(data.path().join("source"), None);
        node.wait_until_ready().await;
        rehearse(Source::Roster(Box::new(node), data)).await;
    };
    // Each mostly waits.
    tokio::join!(
        Box::pin(scripted("2.5.1")),
        Box::pin(scripted("3.0.3")),
        Box::pin(second_roster)
    );
}
