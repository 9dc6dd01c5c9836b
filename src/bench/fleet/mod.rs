//! `roster bench fleet`: the life cycle of a fleet of microservices on a temporary cluster of three nodes.
//!
//! Each client registers one instance and subscribes to some services (`layout.rs`). The phases are a cold start, rest,
//! a rolling update of the largest service, and `kill -9` of the leader. Each lasts until all lists are right
//! (`lists.rs`).

mod layout;
mod lists;
mod supervisor;

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context, Result, ensure};
use futures_util::{StreamExt, stream};
use roster_chaos::client::{CallCounters, CallError, ClientInstance, NacosClient, PushCallback};
use roster_process::{ClusterSize, ProcessStats, ResourceMeter, terminal::say, this_program};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::time::{self, Instant};

use self::{
    layout::ClientRole,
    lists::{HeldLists, RunningClients},
    supervisor::Supervisor,
};
use super::{
    persist::{TemporaryCluster, raft_status},
    report::RunResult,
    session::{BenchSession, BenchTarget},
};

const NODES: usize = 3;
const METADATA_BYTES: usize = 500;
/// Clients that register, or subscribe, at the same time.
const STARTING_AT_ONCE: usize = 64;
/// Each step starts some new instances, waits until all lists have them, stops as many old ones, and waits again.
const ROLLING_STEPS: usize = 4;
const POLL: Duration = Duration::from_millis(20);

#[derive(clap::Args)]
pub struct FleetWorkload {
    /// Number of clients. Each has one connection and one instance
    #[arg(long, default_value_t = 15_000)]
    clients: usize,
    /// Number of services
    #[arg(long, default_value_t = 1_500)]
    services: usize,
    /// Number of services that each client subscribes to
    #[arg(long, default_value_t = 10)]
    subscriptions: usize,
    /// How long nothing changes after the cold start
    #[arg(long, default_value = "20s", value_parser = humantime::parse_duration)]
    rest: Duration,
    /// Longest wait until all lists are right
    #[arg(long, default_value = "90s", value_parser = humantime::parse_duration)]
    wait: Duration,
    /// Another Roster binary to measure first and to compare with
    #[arg(long)]
    against: Option<PathBuf>,
}

/// Measures the fleet on a new temporary cluster for each binary: that of `--against`, and then this one.
pub async fn run(session: &BenchSession, args: &FleetWorkload) -> Result<Vec<RunResult>> {
    ensure!(args.clients > 0 && args.services > 0, "--clients and --services must be at least 1");
    ensure!(args.subscriptions <= args.services, "--subscriptions must be at most --services");
    allow_open_files(args.clients)?;
    let mut runs = Vec::new();
    for binary in args.against.iter().chain([&this_program()?]) {
        let mut nodes = TemporaryCluster::start(binary, ClusterSize::voters(NODES), &std::env::temp_dir(), &[])?;
        let mut own = session.again(runs.len());
        own.target = BenchTarget::parse(&nodes.addresses(), nodes.pids(), session.target.timeout)?;
        runs.push(run_phases(&own, args, &mut nodes).await?.headed(binary.display().to_string()));
    }
    Ok(runs)
}

/// Raises the soft limit of open files, which the nodes inherit, so that it suffices for `clients` connections. Fails
/// if the hard limit is too low.
fn allow_open_files(clients: usize) -> Result<()> {
    let limit = getrlimit(Resource::Nofile);
    let needed = (clients + clients / 8 + 512) as u64;
    if limit.current.is_none_or(|current| current >= needed) {
        return Ok(());
    }
    setrlimit(Resource::Nofile, Rlimit { current: Some(needed), ..limit }).with_context(|| {
        format!("{clients} clients need {needed} open files. Raise `ulimit -Hn`, or use fewer --clients")
    })
}

/// Takes a fleet through cold start, rest, a rolling update and the kill of the leader, and returns the figures of each
/// phase.
async fn run_phases(session: &BenchSession, args: &FleetWorkload, nodes: &mut TemporaryCluster) -> Result<RunResult> {
    raft_status::settled(session).await?;
    let statuses = raft_status::of_all(session).await?;
    let leader = statuses.iter().position(|status| status.leads).context("the cluster lost its leader")?;
    let supervisor = Supervisor::start(session, leader, statuses[leader].term);
    let whole = session.meter()?;
    let mut fleet = Fleet::new(session, args.wait, leader);

    let phase = fleet.begin("cold_start")?;
    let numbers = fleet.launch(layout::roles(args.clients, args.services, args.subscriptions));
    fleet.connect(numbers).await?;
    fleet.end(&phase).await?;

    let phase = fleet.begin("rest")?;
    time::sleep(args.rest).await;
    fleet.end(&phase).await?;

    let phase = fleet.begin("rolling_update")?;
    let old = fleet.numbers(|client| client.role.publishes == 0);
    for step in old.chunks(old.len().div_ceil(ROLLING_STEPS)) {
        let new = fleet.launch(step.iter().map(|number| fleet.clients[number].role.clone()).collect());
        fleet.connect(new).await?;
        fleet.converge().await;
        for number in step {
            fleet.stop(*number);
        }
        fleet.converge().await;
    }
    fleet.end(&phase).await?;

    fleet.nodes.retain(|node| *node != leader);
    let phase = fleet.begin("kill")?;
    supervisor.expect_kill();
    fleet.count_leader_failures();
    nodes.kill(leader)?;
    fleet.connect(fleet.numbers(|client| client.node == leader)).await?;
    fleet.end(&phase).await?;

    let mut run = session.result(0, &whole.read());
    for (name, value) in &fleet.figures {
        run.figure(name, *value);
    }
    Ok(run)
}

struct Fleet<'a> {
    session: &'a BenchSession,
    wait: Duration,
    /// The numbers of the nodes that live.
    nodes: Vec<usize>,
    leader: usize,
    /// For the connections to the leader, so that their end is no error of the run.
    leader_tally: Arc<CallCounters>,
    clients: BTreeMap<u32, FleetClient>,
    running: Arc<RunningClients>,
    figures: Vec<(String, f64)>,
}

struct FleetClient {
    role: ClientRole,
    lists: Arc<HeldLists>,
    node: usize,
    connection: Option<NacosClient>,
}

/// The measurements at the start of a phase.
struct PhaseStart {
    name: &'static str,
    meter: ResourceMeter,
    bytes: u64,
}

impl<'a> Fleet<'a> {
    fn new(session: &'a BenchSession, wait: Duration, leader: usize) -> Self {
        Self {
            session,
            wait,
            nodes: (0..NODES).collect(),
            leader,
            leader_tally: Arc::default(),
            clients: BTreeMap::new(),
            running: Arc::default(),
            figures: Vec::new(),
        }
    }

    /// The numbers of the clients for which `matches` is true.
    fn numbers(&self, matches: impl Fn(&FleetClient) -> bool) -> Vec<u32> {
        self.clients.iter().filter(|(_, client)| matches(client)).map(|(number, _)| *number).collect()
    }

    /// Adds a client for each role, without connecting it, and returns the numbers of the new clients. They count as
    /// running from now on, so a list is only right if it has their instances.
    fn launch(&mut self, roles: Vec<ClientRole>) -> Vec<u32> {
        let first = self.clients.last_key_value().map_or(0, |(last, _)| last + 1);
        let add = |(number, role): (u32, ClientRole)| {
            self.running.0.write().entry(self.session.service(role.publishes).into()).or_default().insert(number);
            let lists = Arc::new(HeldLists::new(self.running.clone(), self.session.tally.clone()));
            self.clients.insert(number, FleetClient { role, lists, node: 0, connection: None });
            number
        };
        (first..).zip(roles).map(add).collect()
    }

    /// Removes a client from the fleet, which closes its connection. The client first stops counting as running, so
    /// that the removal of its instance is no error.
    fn stop(&mut self, number: u32) {
        let client = &self.clients[&number];
        self.running.0.write().entry(self.session.service(client.role.publishes).into()).or_default().remove(&number);
        self.clients.remove(&number);
    }

    /// Spreads the clients with these `numbers` over the living nodes, where each connects and registers its instance.
    /// When all have registered, they subscribe. Fails at the first error.
    async fn connect(&mut self, numbers: Vec<u32>) -> Result<()> {
        let register = |(turn, number): (usize, u32)| {
            let client = &self.clients[&number];
            let node = self.nodes[turn % self.nodes.len()];
            let tally = if node == self.leader { &self.leader_tally } else { &self.session.tally }.clone();
            let address = self.session.target.node(node).address.clone();
            let lists = client.lists.clone();
            let service = self.session.service(client.role.publishes);
            async move {
                let connection = NacosClient::connect(&address, tally.clone(), on_push(lists, tally)).await?;
                let instance = ClientInstance::new(number as usize, 8080, number.into()).padded(METADATA_BYTES);
                connection.register(&service, &instance).await?;
                Ok((number, node, connection))
            }
        };
        let registered = self.run_all(numbers.into_iter().enumerate().map(register)).await?;
        let subscribe = |(number, node, connection): (u32, usize, NacosClient)| {
            let FleetClient { role, lists, .. } = &self.clients[&number];
            let services: Vec<String> = role.subscribes.iter().map(|service| self.session.service(*service)).collect();
            let lists = lists.clone();
            async move {
                for service in services {
                    lists.offer(&connection.subscribe(&service).await?);
                }
                Ok((number, node, connection))
            }
        };
        for (number, node, connection) in self.run_all(registered.into_iter().map(subscribe)).await? {
            let client = self.clients.get_mut(&number).expect("it was launched");
            client.node = node;
            client.connection = Some(connection);
        }
        Ok(())
    }

    /// Runs `calls` as tasks, at most `STARTING_AT_ONCE` at a time, and returns their results in the order in which
    /// they ended. Fails at the first error.
    async fn run_all<T: Send + 'static>(
        &self,
        calls: impl Iterator<Item = impl Future<Output = Result<T, CallError>> + Send + 'static>,
    ) -> Result<Vec<T>> {
        let mut running = stream::iter(calls).map(tokio::spawn).buffer_unordered(STARTING_AT_ONCE);
        let mut done = Vec::new();
        while let Some(result) = running.next().await {
            done.push(result.context("the task of a client panicked")??);
            self.session.progress.inc(1);
        }
        Ok(done)
    }

    /// Waits until the lists of each client have exactly the instances of the running clients. Each client that still
    /// has a wrong list after `--wait` is counted as lost, which makes the run fail.
    async fn converge(&self) {
        let until = Instant::now() + self.wait;
        for client in self.clients.values() {
            while let Some(service) = client.lists.outdated() {
                if Instant::now() >= until {
                    self.session.tally.lost(&format!("{service}: a subscriber has a wrong list after {:?}", self.wait));
                    break;
                }
                time::sleep(POLL).await;
            }
        }
    }

    /// Adds the distinct failures so far on connections to the leader to the errors of the run. Call it just before the
    /// leader is killed, because later failures there are expected.
    fn count_leader_failures(&self) {
        for note in &self.leader_tally.notes() {
            self.session.tally.error(note);
        }
    }

    /// The process ids of the nodes that have not been killed.
    fn pids(&self) -> Vec<u32> {
        self.nodes.iter().map(|node| self.session.target.pids[*node]).collect()
    }

    /// The bytes of all responses and pushes that the clients have received so far.
    fn received_bytes(&self) -> u64 {
        [self.session.tally.counts(), self.leader_tally.counts()]
            .iter()
            .map(|all| all.reply_bytes + all.push_bytes)
            .sum()
    }

    /// Starts to measure a phase. Pass the result to [`Self::end`].
    fn begin(&self, name: &'static str) -> Result<PhaseStart> {
        self.session.phase(name, 0);
        Ok(PhaseStart { name, meter: ResourceMeter::start(&self.pids())?, bytes: self.received_bytes() })
    }

    /// Waits until all lists are right, and records the duration, CPU time, traffic and peak memory of the phase.
    async fn end(&mut self, phase: &PhaseStart) -> Result<()> {
        self.converge().await;
        let usage = phase.meter.read();
        let mut peak = 0;
        for pid in self.pids() {
            peak = peak.max(ProcessStats::take(pid).context("a node has ended")?.peak_resident_bytes);
        }
        say(format_args!("{}: {:.1} s", phase.name, usage.elapsed.as_secs_f64()));
        let figures = [
            ("seconds", usage.elapsed.as_secs_f64()),
            ("server_cpu_seconds", usage.cpu.unwrap_or_default().as_secs_f64()),
            ("received_bytes", (self.received_bytes() - phase.bytes) as f64),
            ("peak_node_rss_bytes", peak as f64),
        ];
        self.figures.extend(figures.map(|(name, value)| (format!("{}_{name}", phase.name), value)));
        Ok(())
    }
}

/// The callback that checks each push and stores it in the lists of a client.
fn on_push(lists: Arc<HeldLists>, tally: Arc<CallCounters>) -> PushCallback {
    Arc::new(move |push| match push.view() {
        Ok(list) => lists.offer(&list),
        Err(error) => tally.wrong(&format!("cannot parse a push: {error}")),
    })
}
