//! The clients that use the cluster during the faults: clients that keep their instances, clients
//! that register and deregister, clients with heartbeats, subscribers, and callers that write
//! persistent instances.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use compact_str::format_compact;
use futures_util::FutureExt;
use parking_lot::Mutex;
use roster_harness::client::{
    ClientInstance, ListedInstance, ServerEndpoint, message::ListedMetadata,
};
use tokio::{task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{
    beats::BeatingInstance,
    journal::RunJournal,
    nodes::ChaosCluster,
    persistent::PersistentWorkload,
    push_checker::{CheckedSubscriber, ServiceAndAddress, SharedChecks},
    sdk::ReconnectingClient,
};
use crate::{
    load_balancer::LoadBalancer,
    random::{jitter, seeded_rng},
    sdk::{JAVA_TIMEOUT, ReconnectBehavior},
};

/// Number of clients that keep their instances, and of the services that each has an instance in.
const STEADY: usize = 12;
const SERVICES: usize = 6;
/// Number of instances with heartbeats.
const BEATING: usize = 6;
/// Number of clients that register and deregister.
const CHURNING: usize = 6;
const SUBSCRIBERS_A_NODE: usize = 2;
const CALLERS: usize = 5;
/// Callers that compete for one config.
const APPENDERS: usize = 3;
/// Timeout of a call.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Mean pause between two actions of a client.
const PAUSE: Duration = Duration::from_millis(800);
/// How long the clients may take to register at the beginning.
const BEGINNING: Duration = Duration::from_secs(30);

/// The instances that each service must have in the end, sorted.
pub(crate) type ExpectedLists = BTreeMap<String, Vec<ListedInstance>>;

pub(crate) struct ChaosWorkload {
    pub shared: Arc<SharedChecks>,
    pub watches: Vec<Arc<CheckedSubscriber>>,
    pub callers: Arc<PersistentWorkload>,
    pub servers: Arc<Vec<ServerEndpoint>>,
    /// The clients that behave like the Java SDK connect through it.
    pub load_balancer: Arc<LoadBalancer>,
    clients: JoinSet<ReconnectingClient>,
    beating: JoinSet<()>,
    calling: JoinSet<()>,
    beats: Vec<ServiceAndAddress>,
    quiet: CancellationToken,
    end: CancellationToken,
}

impl ChaosWorkload {
    /// Starts all clients, and waits until the clients that keep their instances have registered.
    /// Fails if that takes longer than `BEGINNING`. Of the gRPC clients that keep their instances,
    /// half reconnect like the Java SDK. All other gRPC clients reconnect eagerly.
    pub(crate) async fn begin(
        nodes: &ChaosCluster,
        journal: &Arc<RunJournal>,
        seed: u64,
    ) -> Result<Self> {
        let shared = Arc::new(SharedChecks {
            journal: journal.clone(),
            steady: Mutex::default(),
            slowest: Mutex::default(),
        });
        let mains: Vec<String> = nodes.all.iter().map(|node| node.main.clone()).collect();
        let callers = Arc::new(PersistentWorkload {
            nodes: mains.clone(),
            http: nodes.http.clone(),
            journal: journal.clone(),
            histories: Default::default(),
            appends: Default::default(),
            first_open: 0.into(),
            versions: 1.into(),
            answered: 0.into(),
            failed: 0.into(),
        });

        // Clients that behave like the Java SDK have its timeout, and go through a load balancer.
        let servers = Arc::new(grpc_endpoints(&mains)?);
        let upstreams = servers.iter().map(|node| ServerEndpoint {
            timeout: JAVA_TIMEOUT,
            ..node.clone()
        });
        let load_balancer = Arc::new(LoadBalancer::start(upstreams).await?);

        let mut load = Self {
            shared,
            watches: Vec::new(),
            callers,
            servers,
            load_balancer,
            clients: JoinSet::new(),
            beating: JoinSet::new(),
            calling: JoinSet::new(),
            beats: Vec::new(),
            quiet: CancellationToken::new(),
            end: CancellationToken::new(),
        };
        load.spawn_publishers(seed);
        load.spawn_beating(nodes, &Arc::new(mains));
        load.spawn_subscribers(seed);
        load.spawn_callers(seed);

        tokio::time::timeout(BEGINNING, load.wait_for_registrations())
            .await
            .context("clients cannot register, although no fault was injected yet")?;
        Ok(load)
    }

    /// Waits until all instances that must never vanish are acknowledged.
    async fn wait_for_registrations(&self) {
        // Each steady client has an instance in two services.
        while self.shared.steady.lock().acknowledged.len() < STEADY * 2 + BEATING {
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Starts the gRPC clients that register instances. Every second steady client reconnects like
    /// the Java SDK.
    fn spawn_publishers(&mut self, seed: u64) {
        for number in 0..STEADY {
            let behavior = if number % 2 == 1 {
                ReconnectBehavior::Java
            } else {
                ReconnectBehavior::Eager
            };
            let servers = match behavior {
                ReconnectBehavior::Java => &self.load_balancer.endpoints,
                ReconnectBehavior::Eager => &self.servers,
            };
            let mut sdk = ReconnectingClient::new(servers.clone(), number, seed, None);
            sdk.behavior = behavior;
            let task = run_steady_client(sdk, number, self.shared.clone(), self.quiet.clone());
            self.clients.spawn(task.boxed());
        }

        for number in 0..CHURNING {
            let sdk = ReconnectingClient::new(self.servers.clone(), STEADY + number, seed, None);
            let task =
                run_churning_client(sdk, number, self.shared.journal.clone(), self.quiet.clone());
            self.clients.spawn(task.boxed());
        }
    }

    /// Starts the clients that send heartbeats. `mains` are the HTTP addresses of the nodes.
    fn spawn_beating(&mut self, nodes: &ChaosCluster, mains: &Arc<Vec<String>>) {
        for number in 0..BEATING {
            let beating = BeatingInstance::new(
                number,
                &beat_service(number),
                mains.clone(),
                nodes.http.clone(),
            );
            self.beats.push(beat_address(number, &beat_service(number)));
            self.beating
                .spawn(beating.beat(self.shared.clone(), self.end.clone()).boxed());
        }
    }

    /// Starts the subscribers, each with a checker of its pushes.
    fn spawn_subscribers(&mut self, seed: u64) {
        for number in 0..SUBSCRIBERS_A_NODE * self.servers.len() {
            let watch = CheckedSubscriber::new(format!("subscriber {number}"), self.shared.clone());
            self.watches.push(watch.clone());
            let mut sdk = ReconnectingClient::new(self.servers.clone(), number, seed, Some(watch));
            sdk.holds.watched = services();
            self.clients
                .spawn(run_subscriber(sdk, self.quiet.clone()).boxed());
        }
    }

    /// Starts the callers that write and read persistent data, and the task that closes their eras.
    fn spawn_callers(&mut self, seed: u64) {
        for number in 0..CALLERS {
            let rng = seeded_rng(seed, 1_000 + number as u64);
            self.calling
                .spawn(self.callers.clone().act(rng, self.quiet.clone()).boxed());
        }
        self.calling.spawn(
            self.callers
                .clone()
                .close_eras(seeded_rng(seed, 1_400), self.quiet.clone())
                .boxed(),
        );
        for number in 0..APPENDERS {
            let rng = seeded_rng(seed, 1_500 + number as u64);
            self.calling
                .spawn(self.callers.clone().append(rng, self.quiet.clone()).boxed());
        }
    }

    /// Stops all changes, and reconnects each client that has no connection. Heartbeats go on.
    /// Returns the lists that the cluster must now converge to, and the clients, which the caller
    /// must keep alive during the checks.
    pub(crate) async fn quiet(&mut self) -> Result<(ExpectedLists, Vec<ReconnectingClient>)> {
        self.quiet.cancel();
        while let Some(ended) = self.calling.join_next().await {
            ended.context("a caller task panicked")?;
        }
        let mut clients = Vec::new();
        while let Some(ended) = self.clients.join_next().await {
            clients.push(ended.context("a client task panicked")?);
        }

        let never = CancellationToken::new();
        for sdk in &mut clients {
            let connected = tokio::time::timeout(BEGINNING, sdk.connected(&never)).await;
            connected.context("a client cannot connect, although all faults are repaired")?;
        }
        Ok((self.expected_lists(&clients), clients))
    }

    /// The instances that these gRPC clients and the heartbeat clients have registered.
    fn expected_lists(&self, clients: &[ReconnectingClient]) -> ExpectedLists {
        // A service without instances is checked, too.
        let mut expected = ExpectedLists::new();
        for service in services() {
            expected.insert(service, Vec::new());
        }

        for sdk in clients {
            for (service, instances) in &sdk.holds.published {
                expected
                    .entry(service.clone())
                    .or_default()
                    .extend(instances.iter().map(ClientInstance::host));
            }
        }

        let steady = self.shared.steady.lock();
        for place in &self.beats {
            let (service, ip, port) = place;
            let version = steady.acknowledged.get(place).copied().unwrap_or_default();
            let host = ListedInstance {
                ip: ip.clone(),
                port: *port,
                metadata: ListedMetadata {
                    version: format_compact!("{version}"),
                },
            };
            expected.entry(service.to_string()).or_default().push(host);
        }
        drop(steady);

        for hosts in expected.values_mut() {
            hosts.sort_unstable();
        }
        expected
    }
}

impl Drop for ChaosWorkload {
    fn drop(&mut self) {
        self.end.cancel();
        self.quiet.cancel();
    }
}

/// The gRPC endpoints of the nodes with these main addresses.
fn grpc_endpoints(mains: &[String]) -> Result<Vec<ServerEndpoint>> {
    let mut endpoints = Vec::new();
    for main in mains {
        let (host, port) = main.rsplit_once(':').context("host:port")?;
        let grpc_port = port.parse::<u16>()? + roster_model::GRPC_OFFSET;
        endpoints.push(ServerEndpoint {
            uri: format!("http://{host}:{grpc_port}"),
            timeout: CALL_TIMEOUT,
            token: None,
            accepts_gzip: true,
        });
    }
    Ok(endpoints)
}

/// The names of all services of the ephemeral clients. Each subscriber subscribes to all of them.
/// The names of services with heartbeats occur several times.
fn services() -> Vec<String> {
    let steady = (0..SERVICES).map(steady_service);
    let churned = (0..SERVICES).map(churned_service);
    steady
        .chain(churned)
        .chain((0..BEATING).map(beat_service))
        .collect()
}

/// The name of a service for clients that keep their instances. The names repeat after `SERVICES`
/// numbers.
fn steady_service(number: usize) -> String {
    format!("chaos-steady-{}", number % SERVICES)
}

/// The name of a service for clients that register and deregister at random. The names repeat after
/// `SERVICES` numbers.
fn churned_service(number: usize) -> String {
    format!("chaos-churned-{}", number % SERVICES)
}

/// The name of the service of the heartbeat client `number`. These clients share two services.
fn beat_service(number: usize) -> String {
    format!("chaos-beating-{}", number % 2)
}

/// Runs a client that keeps an instance in two services and updates their versions, until `quiet`
/// is cancelled. Notes each acknowledged version for the push checker. Returns the client, so that
/// its instances stay registered.
async fn run_steady_client(
    mut sdk: ReconnectingClient,
    number: usize,
    shared: Arc<SharedChecks>,
    quiet: CancellationToken,
) -> ReconnectingClient {
    let names = [steady_service(number), steady_service(number + 1)];
    for name in &names {
        let instance = ClientInstance::new(number + 1, 8_000, shared.journal.millis());
        sdk.holds.published.insert(name.clone(), vec![instance]);
    }

    while sdk.connected(&quiet).await {
        // connected() has already published the instances.
        for (name, instances) in &sdk.holds.published {
            record_ack(&shared, name, &instances[0]);
        }
        if !pause(&mut sdk, &quiet).await {
            break;
        }

        let name = &names[sdk.rng.usize(..names.len())];
        let instance = ClientInstance::new(number + 1, 8_000, shared.journal.millis());
        if sdk.publish(name, vec![instance.clone()]).await {
            record_ack(&shared, name, &instance);
        }
    }
    sdk
}

/// Tells the push checker that a node has acknowledged this version of a steady instance.
fn record_ack(shared: &SharedChecks, service: &str, instance: &ClientInstance) {
    let place = (service.into(), instance.ip.clone(), instance.port);
    let version = instance.metadata.version.parse().unwrap_or(0);
    shared.steady.lock().acknowledged.insert(place, version);
}

/// Runs a client that registers, deregisters, disconnects and reconnects at random, until `quiet`
/// is cancelled. Returns the client for the final checks.
async fn run_churning_client(
    mut sdk: ReconnectingClient,
    number: usize,
    journal: Arc<RunJournal>,
    quiet: CancellationToken,
) -> ReconnectingClient {
    while sdk.connected(&quiet).await && pause(&mut sdk, &quiet).await {
        let service = churned_service(sdk.rng.usize(..SERVICES));
        let mut instances: Vec<_> = (9_000..9_004)
            .map(|port| ClientInstance::new(1_000 + number, port, journal.millis()))
            .collect();

        match sdk.rng.usize(..20) {
            0..9 => {
                instances.truncate(1);
                sdk.publish(&service, instances).await;
            }
            9..12 => {
                sdk.publish(&service, instances).await;
            }
            12..18 => {
                sdk.deregister(&service).await;
            }
            // The connection breaks, and the client restores its instances.
            18 => sdk.disconnect(),
            // The application dies, and its successor starts without instances.
            _ => {
                sdk.disconnect();
                sdk.holds.published.clear();
            }
        }
    }
    sdk
}

/// Runs a subscriber until `quiet` is cancelled, and returns it for the final checks. It queries
/// now and then to notice a node that no longer answers, and then reconnects.
async fn run_subscriber(
    mut sdk: ReconnectingClient,
    quiet: CancellationToken,
) -> ReconnectingClient {
    while sdk.connected(&quiet).await && pause(&mut sdk, &quiet).await {
        sdk.check_connection().await;
    }
    sdk
}

/// Sleeps for a random time before a client's next action. False if `quiet` is cancelled by then.
async fn pause(sdk: &mut ReconnectingClient, quiet: &CancellationToken) -> bool {
    sleep(jitter(&mut sdk.rng, PAUSE)).await;
    !quiet.is_cancelled()
}

/// The service, IP address and port of the instance that the heartbeat client `number` registers.
pub(crate) fn beat_address(number: usize, service: &str) -> ServiceAndAddress {
    (
        service.into(),
        format_compact!("127.0.3.{}", number + 1),
        7_000,
    )
}
