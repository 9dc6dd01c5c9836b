//! The clients that use the cluster during the faults.
//!
//! - Providers keep their instances over gRPC (here) or HTTP (`beats.rs`), register and deregister
//!   at random (here), die (`dying.rs`), or freeze and resume (`freezing.rs`). `push_checker.rs`
//!   checks what subscribers get of them.
//! - Each node has a writer (`writer.rs`) that measures its availability. It also writes what must
//!   not be lost (`ledger.rs`), and what must be pushed (`watched.rs`).
//! - Callers compete for the same data at random nodes, to check linearizability (`persistent.rs`,
//!   `compare_and_set.rs`).

mod beats;
mod compare_and_set;
mod dying;
mod freezing;
mod ledger;
mod load_balancer;
mod pending;
mod persistent;
mod push_checker;
mod relay;
mod sdk;
mod watched;
mod writer;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use futures_util::{FutureExt, future::try_join_all};
use parking_lot::Mutex;
use roster_harness::client::{ClientInstance, ListedInstance, ServerEndpoint};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use self::{
    beats::BeatingClient,
    freezing::FREEZING,
    ledger::{LEDGER, Ledger},
    persistent::PersistentWorkload,
    sdk::{JAVA_TIMEOUT, ReconnectBehavior, ReconnectingClient},
    watched::{WATCHED, WatchedConfig},
    writer::{WRITER_SERVICE, Writer},
};
pub(crate) use self::{
    dying::DYING_PORT,
    ledger::WRITE_INTERVAL,
    load_balancer::LoadBalancer,
    push_checker::{PushChecker, ServiceAndAddress},
    relay::{Relay, RelayMode},
};
use crate::{
    journal::RunJournal,
    promise::{Deadline, Timing},
    random::seeded_rng,
    target::{Target, TargetKind},
};

/// All services and all groups of configs begin with this.
pub(crate) const NAME_PREFIX: &str = "chaos-";
/// Number of clients that keep their instances, and of the services that each has an instance in.
const STEADY: usize = 12;
const SERVICES: usize = 6;
/// Number of instances with heartbeats, and of their services.
const BEATING: usize = 6;
const BEAT_SERVICES: usize = 2;
/// Number of clients that register and deregister.
const CHURNING: usize = 6;
pub(crate) const SUBSCRIBERS_A_NODE: usize = 2;
const CALLERS: u64 = 5;
/// Callers that compete for one config.
const APPENDERS: u64 = 3;
/// Mean pause between two actions of a client.
const PAUSE: Duration = Duration::from_millis(800);
/// The pause between two reads of an operator. A wrong suspicion may last less than a second.
const OPERATOR_PAUSE: Duration = Duration::from_millis(250);
/// How long the clients may take to register at the beginning.
const BEGINNING: Duration = Duration::from_secs(30);

/// The instances that each service must have, sorted.
pub(crate) type ExpectedLists = BTreeMap<String, Vec<ListedInstance>>;

/// What each provider has registered at last, by its number and the service.
type Publications = Mutex<BTreeMap<usize, BTreeMap<String, Vec<ClientInstance>>>>;

/// What the gRPC providers share.
struct ProviderContext {
    checker: Arc<PushChecker>,
    publications: Publications,
    /// Once this is cancelled, providers keep what they have.
    stop_changes: CancellationToken,
}

/// All clients. They end when this is dropped.
pub(crate) struct ChaosWorkload {
    pub checker: Arc<PushChecker>,
    /// In a local cluster, the clients that behave like the Java SDK connect through it.
    pub load_balancer: Arc<LoadBalancer>,
    /// False if the registry would probe the made-up addresses of persistent instances.
    pub may_persist_instances: bool,
    target: Arc<Target>,
    journal: Arc<RunJournal>,
    providers: Arc<ProviderContext>,
    callers: Arc<PersistentWorkload>,
    ledgers: Vec<Arc<Ledger>>,
    client_tasks: JoinSet<()>,
    writer_tasks: JoinSet<()>,
    /// These finish their calls, so that the histories have few unknown outcomes.
    caller_tasks: JoinSet<()>,
    stop_callers: CancellationToken,
}

impl ChaosWorkload {
    /// Starts all clients, and waits until the providers that keep their instances have registered.
    pub(crate) async fn begin(
        target: &Arc<Target>,
        journal: &Arc<RunJournal>,
        seed: u64,
    ) -> Result<Self> {
        let checker = Arc::new(PushChecker::new(journal.clone()));
        let mut load = Self {
            may_persist_instances: disable_probes(target).await?,
            load_balancer: Arc::new(LoadBalancer::default()),
            target: target.clone(),
            journal: journal.clone(),
            providers: Arc::new(ProviderContext {
                checker: checker.clone(),
                publications: Mutex::default(),
                stop_changes: CancellationToken::new(),
            }),
            checker,
            callers: Arc::new(PersistentWorkload::new(target, journal)),
            ledgers: Vec::new(),
            client_tasks: JoinSet::new(),
            writer_tasks: JoinSet::new(),
            caller_tasks: JoinSet::new(),
            stop_callers: CancellationToken::new(),
        };

        load.spawn_subscribers(seed);
        if target.is_roster() {
            load.spawn_operators();
        }
        load.spawn_providers(seed).await?;
        load.spawn_beating();
        load.spawn_writers();
        // Only Roster has strong reads.
        if target.kind != TargetKind::Foreign {
            load.spawn_callers(seed);
        }

        let limit = target.timing.timeout(BEGINNING);
        timeout(limit, load.wait_for_registrations())
            .await
            .context("clients cannot register, although no fault was injected yet")?;
        Ok(load)
    }

    /// Waits until all instances that must never vanish are acknowledged.
    async fn wait_for_registrations(&self) {
        // Each steady client has an instance in two services.
        while self.checker.living_count() < STEADY * 2 + BEATING {
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Creates a client that connects directly to the nodes.
    fn client(&self, number: usize, seed: u64) -> ReconnectingClient {
        ReconnectingClient::new(&self.target, number, seed, self.checker.clone())
    }

    /// Starts the gRPC clients that register instances. Every second steady client reconnects like
    /// the Java SDK.
    async fn spawn_providers(&mut self, seed: u64) -> Result<()> {
        let is_local = self.target.kind == TargetKind::Local;
        let mut java_servers = Vec::new();
        for node in &self.target.nodes {
            let mut server = ServerEndpoint {
                timeout: JAVA_TIMEOUT,
                ..node.grpc.clone()
            };
            if is_local {
                server = self.load_balancer.listen_for(server).await?;
            }
            java_servers.push(server);
        }

        for number in 0..STEADY {
            let mut sdk = self.client(number, seed);
            if number % 2 == 1 {
                sdk.behavior = ReconnectBehavior::Java;
                sdk.servers.clone_from(&java_servers);
            }
            self.client_tasks
                .spawn(run_steady_client(sdk, number, self.providers.clone()).boxed());
        }
        self.client_tasks
            .spawn(dying::run(self.target.clone(), self.checker.clone()).boxed());
        if self.target.is_roster() && self.target.timing == Timing::Judged {
            self.client_tasks
                .spawn(freezing::run(self.target.clone(), self.checker.clone()).boxed());
        }

        // In a deployed cluster, these would raise warnings of flapping and lost instances.
        if is_local {
            for number in STEADY..STEADY + CHURNING {
                let task =
                    run_churning_client(self.client(number, seed), number, self.providers.clone());
                self.client_tasks.spawn(task.boxed());
            }
        }
        Ok(())
    }

    /// Starts the clients that send heartbeats. Half of them behave like the Java SDK.
    fn spawn_beating(&mut self) {
        for number in 0..BEATING {
            let instance = beating_instance(number);
            let behavior = if number < BEATING / 2 {
                ReconnectBehavior::Java
            } else {
                ReconnectBehavior::Eager
            };
            let client = BeatingClient {
                instance: (beat_service(number).into(), instance.ip, instance.port),
                target: self.target.clone(),
                behavior,
                next: number,
            };
            self.client_tasks
                .spawn(client.run(self.checker.clone()).boxed());
        }
    }

    fn spawn_subscribers(&mut self, seed: u64) {
        for number in 0..SUBSCRIBERS_A_NODE * self.target.nodes.len() {
            let mut sdk = self.client(number, seed);
            if number < self.target.nodes.len() {
                sdk.behavior = ReconnectBehavior::Pinned;
            }
            sdk.holds.watched = ephemeral_services(self.target.kind);
            if self.target.is_roster() {
                sdk.holds.watched.push(FREEZING.to_owned());
            }
            if self.may_persist_instances {
                sdk.holds.watched.push(WATCHED.to_owned());
            }
            self.client_tasks.spawn(run_subscriber(sdk).boxed());
        }
    }

    /// Starts to read the services with frozen providers at each node, as operators do.
    fn spawn_operators(&mut self) {
        for node in 0..self.target.nodes.len() {
            for service in [dying::service(), FREEZING.to_owned()] {
                let task = run_operator(self.target.clone(), self.checker.clone(), node, service);
                self.client_tasks.spawn(task.boxed());
            }
        }
    }

    fn spawn_writers(&mut self) {
        for node in 0..self.target.nodes.len() {
            let writer = Writer {
                target: self.target.clone(),
                journal: self.journal.clone(),
                node,
                may_persist_instances: self.may_persist_instances,
            };
            let ledger = Arc::new(Ledger::new(writer.clone()));
            self.ledgers.push(ledger.clone());

            let tasks = &mut self.writer_tasks;
            tasks.spawn(ledger.clone().append().boxed());
            tasks.spawn(ledger.retire().boxed());
            tasks.spawn(writer.clone().register_over_grpc().boxed());
            tasks.spawn(writer.clone().register_over_http().boxed());
            tasks.spawn(WatchedConfig::new(writer.clone()).run().boxed());
            if self.may_persist_instances {
                tasks.spawn(watched::change_instance(writer, self.checker.clone()).boxed());
            }
        }
    }

    /// Starts the callers that write and read persistent data, and the task that closes their eras.
    fn spawn_callers(&mut self, seed: u64) {
        let stop = &self.stop_callers;
        for number in 0..CALLERS {
            let task = self
                .callers
                .clone()
                .act(seeded_rng(seed, 1_000 + number), stop.clone());
            self.caller_tasks.spawn(task.boxed());
        }
        for number in 0..APPENDERS {
            let task = self
                .callers
                .clone()
                .append(seeded_rng(seed, 1_500 + number), stop.clone());
            self.caller_tasks.spawn(task.boxed());
        }

        let task = self
            .callers
            .clone()
            .close_eras(seeded_rng(seed, 1_400), stop.clone());
        self.caller_tasks.spawn(task.boxed());
    }

    /// Lets the providers keep what they have, so that all lists can become equal.
    pub(crate) fn stop_changes(&self) {
        self.providers.stop_changes.cancel();
    }

    /// The instances that the living providers have registered.
    pub(crate) fn expected_lists(&self) -> ExpectedLists {
        // A service without instances is checked, too.
        let mut expected = ExpectedLists::new();
        for service in ephemeral_services(self.target.kind) {
            expected.insert(service, Vec::new());
        }

        for (service, instances) in self.providers.publications.lock().values().flatten() {
            let hosts = instances.iter().map(ClientInstance::host);
            expected.entry(service.clone()).or_default().extend(hosts);
        }
        for number in 0..BEATING {
            expected
                .entry(beat_service(number))
                .or_default()
                .push(beating_instance(number).host());
        }

        for hosts in expected.values_mut() {
            hosts.sort_unstable();
        }
        expected
    }

    /// Ends all persistent writes.
    pub(crate) async fn stop_writes(&mut self) -> Result<()> {
        self.stop_callers.cancel();
        stop_tasks(&mut self.writer_tasks).await?;
        while let Some(ended) = self.caller_tasks.join_next().await {
            ended.context("a caller task panicked")?;
        }
        Ok(())
    }

    /// Ends the providers and subscribers. Subscribers report the changes that they never got.
    pub(crate) async fn stop_clients(&mut self) -> Result<()> {
        self.checker.close_all();
        stop_tasks(&mut self.client_tasks).await
    }

    /// Reads the persistent data back after [`Self::stop_writes`], and records what is lost or not
    /// linearizable. Returns the number of operations that were checked for linearizability.
    pub(crate) async fn check_persistent_data(&self) -> Result<usize> {
        // Nacos may serve the old content of a config just after a write.
        sleep(Duration::from_millis(500)).await;
        try_join_all(self.ledgers.iter().map(|ledger| ledger.verify_rest())).await?;
        self.callers.clone().check_histories().await
    }
}

/// Aborts tasks, and waits for their end. Fails if one has panicked, because it then checked
/// nothing.
pub(crate) async fn stop_tasks(tasks: &mut JoinSet<()>) -> Result<()> {
    tasks.abort_all();
    while let Some(ended) = tasks.join_next().await {
        if let Err(error) = ended
            && error.is_panic()
        {
            return Err(error.into());
        }
    }
    Ok(())
}

/// Turns off the probes of persistent instances, and returns whether that worked. Local nodes still
/// probe those of the callers, so that probes run during the faults.
async fn disable_probes(target: &Target) -> Result<bool> {
    let mut services = vec![LEDGER.to_owned(), WATCHED.to_owned()];
    if target.kind == TargetKind::Deployed {
        services.extend((0..persistent::NAMES).map(persistent::service));
    }

    for service in services {
        match target.create_unprobed_service(&service).await {
            Ok(()) => {}
            Err(_) if target.kind == TargetKind::Foreign => return Ok(false),
            Err(error) => return Err(error.context(format!("cannot create the service {service}"))),
        }
    }
    Ok(true)
}

/// The names of all services that a run may leave in a deployed cluster.
pub(crate) fn deployed_services() -> Vec<String> {
    let mut services = ephemeral_services(TargetKind::Deployed);
    services.extend([FREEZING, LEDGER, WATCHED, WRITER_SERVICE].map(str::to_owned));
    services.extend((0..persistent::NAMES).map(persistent::service));
    services
}

/// The names of the services of the providers. Each subscriber subscribes to all of them.
fn ephemeral_services(kind: TargetKind) -> Vec<String> {
    let mut services: Vec<String> = (0..SERVICES).map(steady_service).collect();
    services.extend((0..BEAT_SERVICES).map(beat_service));
    if kind == TargetKind::Local {
        services.extend((0..SERVICES).map(churned_service));
    }
    services
}

/// The name of a service for clients that keep their instances. The names repeat after `SERVICES`
/// numbers.
fn steady_service(number: usize) -> String {
    format!("chaos-steady-{}", number % SERVICES)
}

/// The name of a service for clients that register and deregister at random.
fn churned_service(number: usize) -> String {
    format!("chaos-churned-{number}")
}

/// The name of the service of the heartbeat client `number`.
fn beat_service(number: usize) -> String {
    format!("chaos-beating-{}", number % BEAT_SERVICES)
}

/// The instance of the heartbeat client `number`, from 127.0.3.1 on.
fn beating_instance(number: usize) -> ClientInstance {
    ClientInstance::new(0x301 + number, 7_000, beats::VERSION)
}

/// Runs a client that keeps an instance in two services, and updates their versions. Never
/// completes.
async fn run_steady_client(
    mut sdk: ReconnectingClient,
    number: usize,
    context: Arc<ProviderContext>,
) {
    let checker = &context.checker;
    let first = ClientInstance::new(number + 1, 8_000, 1);
    let services = [steady_service(number), steady_service(number + 1)];
    for service in &services {
        sdk.holds
            .published
            .insert(service.clone(), vec![first.clone()]);
    }

    loop {
        context
            .publications
            .lock()
            .insert(number, sdk.holds.published.clone());
        if !sdk.is_connected() {
            for service in &services {
                checker.note_disconnect(&(service.into(), first.ip.clone(), first.port));
            }
            sdk.reconnect().await;
            for service in &services {
                note_acknowledgement(checker, &sdk, service);
            }
        }

        sdk.pause(PAUSE).await;
        if context.stop_changes.is_cancelled() {
            continue;
        }
        let service = &services[sdk.rng.usize(..services.len())];
        let instance = ClientInstance::new(number + 1, 8_000, checker.journal.millis());
        if sdk.publish(service, vec![instance]).await {
            note_acknowledgement(checker, &sdk, service);
        }
    }
}

/// Tells the checker that the node of a steady client has its current instance of `service`.
fn note_acknowledgement(checker: &PushChecker, sdk: &ReconnectingClient, service: &str) {
    let instance = &sdk.holds.published[service][0];
    let address = (service.into(), instance.ip.clone(), instance.port);
    let version = instance.metadata.version.parse().unwrap_or(0);
    checker.note_alive(&address, Some(sdk.node()));
    checker.note_change(&address, Deadline::EphemeralPush, version, sdk.node());
}

/// Runs a client that registers, deregisters, disconnects and reconnects at random. Never
/// completes.
async fn run_churning_client(
    mut sdk: ReconnectingClient,
    number: usize,
    context: Arc<ProviderContext>,
) {
    loop {
        context
            .publications
            .lock()
            .insert(number, sdk.holds.published.clone());
        sdk.reconnect().await;
        sdk.pause(PAUSE).await;
        if context.stop_changes.is_cancelled() {
            continue;
        }

        let service = churned_service(sdk.rng.usize(..SERVICES));
        let version = context.checker.journal.millis();
        let mut instances: Vec<_> = (9_000..9_004)
            .map(|port| ClientInstance::new(1_000 + number, port, version))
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
            18 => sdk.leave(),
            // The application dies, and its successor starts without instances.
            _ => {
                sdk.leave();
                sdk.holds.published.clear();
            }
        }
    }
}

/// Passes the list that operators see of a service at one node to the checker. Never completes.
async fn run_operator(
    target: Arc<Target>,
    checker: Arc<PushChecker>,
    node: usize,
    service: String,
) {
    loop {
        let asked_at = checker.journal.seconds();
        let list = target.operator_list(node, &service).await;
        checker.receive_operator_list(node, &service, asked_at, list);
        target.pause(OPERATOR_PAUSE).await;
    }
}

/// Runs a subscriber. It queries now and then to notice a node that no longer answers, and then
/// reconnects. Never completes.
async fn run_subscriber(mut sdk: ReconnectingClient) {
    loop {
        sdk.reconnect().await;
        sdk.pause(PAUSE).await;
        sdk.check_connection().await;
    }
}
