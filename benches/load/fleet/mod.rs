//! `roster bench fleet`: the life cycle of a fleet of microservices on a temporary cluster.
//!
//! Each client registers one instance (`instance.rs`) and subscribes to some services
//! (`layout.rs`). The phases are a cold start, rest, a rolling update of the largest service,
//! `kill -9` of the leader, and the end of its leases. Each lasts until all lists are right
//! (`lists.rs`). This process plans the phases and measures the nodes. The clients run in further
//! processes (`generator.rs`), because one process may not open enough sockets for a large fleet.

pub(crate) mod generator;
mod instance;
mod layout;
mod lists;
mod supervisor;

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use roster_process::{ClusterSize, ProcessStats, ResourceMeter, terminal::say, this_program};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::time;

use self::{
    generator::{FleetClient, GeneratorProcess, GeneratorReport, Step},
    layout::ClientRole,
    supervisor::Supervisor,
};
use super::{
    persist::{TemporaryCluster, raft_status},
    report::{RunResult, per},
    session::BenchSession,
};

const VOTERS: usize = 3;
/// The most clients in one generator process. Their sockets fit into a limit of 20,000 open files.
const CLIENTS_PER_GENERATOR: usize = 15_000;
/// Each step starts some new instances, waits until all lists have them, stops as many old ones,
/// and waits again.
const ROLLING_STEPS: usize = 4;
/// A longer scheduling delay in a generator makes the run inconclusive. A provider has 2.7 s to
/// answer a detection request, and the answer passes through several tasks.
const MAX_GENERATOR_DELAY: Duration = Duration::from_secs(1);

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
    /// Number of non-voters, in addition to the three voters
    #[arg(long, default_value_t = 0)]
    non_voters: usize,
    /// How long nothing changes after the cold start
    #[arg(long, default_value = "20s", value_parser = humantime::parse_duration)]
    rest: Duration,
    /// How long to watch the lists after the clients of the killed node are back. It must outlast
    /// their old leases
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    leases: Duration,
    /// Longest wait until all lists are right
    #[arg(long, default_value = "90s", value_parser = humantime::parse_duration)]
    wait: Duration,
    /// Another Roster binary to measure first and to compare with
    #[arg(long)]
    against: Option<PathBuf>,
}

/// Measures the fleet on a new temporary cluster for each binary: that of `--against`, and then
/// this one.
pub async fn run(session: &BenchSession, args: &FleetWorkload) -> Result<Vec<RunResult>> {
    ensure!(
        args.clients > 0 && args.services > 0,
        "--clients and --services must be at least 1"
    );
    ensure!(
        args.subscriptions <= args.services,
        "--subscriptions must be at most --services"
    );

    let size = ClusterSize {
        voters: VOTERS,
        non_voters: args.non_voters,
    };
    // When a node is killed, the others share all clients.
    let clients_per_node = args.clients / (size.nodes() - 1);
    let clients_per_generator = args.clients.min(CLIENTS_PER_GENERATOR);
    allow_open_files(clients_per_node.max(clients_per_generator))?;

    let mut binaries = Vec::from_iter(args.against.clone());
    binaries.push(this_program()?);

    let mut runs = Vec::new();
    for binary in binaries {
        let mut cluster = TemporaryCluster::start(&binary, size, &std::env::temp_dir(), &[])?;
        let mut run_session = session.next_run(runs.len());
        run_session.target = session.target.for_cluster(&cluster)?;
        let run = run_phases(&run_session, args, &mut cluster).await?;
        runs.push(run.with_heading(binary.display().to_string()));
    }
    Ok(runs)
}

/// Raises the soft limit of open files, which the nodes and generators inherit, so that it suffices
/// for `clients` connections in one process. Fails if the hard limit is too low.
fn allow_open_files(clients: usize) -> Result<()> {
    let limit = getrlimit(Resource::Nofile);
    let needed = (clients + clients / 6 + 512) as u64;
    if limit.current.is_none_or(|current| current >= needed) {
        return Ok(());
    }
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: Some(needed),
            ..limit
        },
    )
    .with_context(|| {
        format!(
            "a process with {clients} connections needs {needed} open files. Raise `ulimit -Hn`, \
             or use fewer --clients"
        )
    })
}

/// Takes a fleet through cold start, rest, a rolling update, the kill of the leader and the end of
/// its leases, and returns the figures of each phase.
async fn run_phases(
    session: &BenchSession,
    args: &FleetWorkload,
    cluster: &mut TemporaryCluster,
) -> Result<RunResult> {
    raft_status::wait_until_settled(session).await?;
    let statuses = raft_status::read_all(session).await?;
    let leader = statuses
        .iter()
        .position(|status| status.leads)
        .context("the cluster lost its leader")?;
    // In the background, it counts needless elections and live nodes suspected of being down.
    let supervisor = Supervisor::start(session, leader, statuses[leader].term);
    let run_meter = session.meter()?;
    let mut fleet = Fleet::new(session, args)?;

    let phase = fleet.begin("cold_start").await?;
    let roles = layout::roles(args.clients, args.services, args.subscriptions);
    fleet.launch(roles).await?;
    fleet.end(&phase).await?;

    let phase = fleet.begin("rest").await?;
    time::sleep(args.rest).await;
    fleet.end(&phase).await?;

    let phase = fleet.begin("rolling_update").await?;
    fleet.update_largest_service().await?;
    fleet.end(&phase).await?;

    // The leader is killed in the next phase, so only the other nodes are measured from here on.
    fleet.live_nodes.retain(|node| *node != leader);
    let phase = fleet.begin("kill").await?;
    supervisor.expect_kill();
    fleet.perform(&Step::ExpectKill { node: leader }).await?;
    cluster.kill(leader)?;
    fleet.reconnect_clients_of(leader).await?;
    fleet.end(&phase).await?;

    // The instances of the killed node stay listed until their leases end. Only then does it show
    // whether the new registrations of its clients have reached all nodes.
    let phase = fleet.begin("end_of_leases").await?;
    time::sleep(args.leases).await;
    fleet.end(&phase).await?;

    // The result consists of the figures of the phases, so it counts no operations.
    let mut run = session.result(0, &run_meter.read());
    for report in &fleet.reports {
        run.add_failures(report.failures, &report.notes);
    }
    run.count("generators", fleet.generators.len() as u64);
    for (name, value) in &fleet.figures {
        run.figure(name, *value);
    }
    run.figure("lock_seconds", fleet.lock_seconds);
    if let Some((phase, delay)) = fleet.first_late_phase {
        run.mark_generator_late(&format!(
            "the load generator was {delay:.1?} late in {phase}. Use fewer --clients, or more cores"
        ));
    }
    Ok(run)
}

/// The plan of the fleet, and the processes that carry it out.
struct Fleet<'a> {
    session: &'a BenchSession,
    wait: Duration,
    /// The numbers of the nodes that live.
    live_nodes: Vec<usize>,
    /// The running clients, by their numbers.
    clients: BTreeMap<u32, FleetClient>,
    generators: Vec<GeneratorProcess>,
    /// The last report of each generator.
    reports: Vec<GeneratorReport>,
    figures: Vec<(String, f64)>,
    /// For how long the nodes held their locks in all phases so far. Not a number if they do not
    /// say.
    lock_seconds: f64,
    /// The longest scheduling delay of any generator in the current phase.
    generator_delay: Duration,
    /// The first phase in which that delay exceeded [`MAX_GENERATOR_DELAY`], and the delay.
    first_late_phase: Option<(&'static str, Duration)>,
}

/// The measurements at the start of a phase.
struct PhaseStart {
    name: &'static str,
    meter: ResourceMeter,
    totals: Totals,
}

/// Counters that only grow. The difference of two readings describes a phase.
struct Totals {
    lists: f64,
    plain_bytes: f64,
    wire_bytes: f64,
    lock_seconds: f64,
}

impl<'a> Fleet<'a> {
    /// Starts as many generators as the clients need.
    fn new(session: &'a BenchSession, args: &FleetWorkload) -> Result<Self> {
        let count = args.clients.div_ceil(CLIENTS_PER_GENERATOR);
        Ok(Self {
            session,
            wait: args.wait,
            live_nodes: (0..session.target.size()).collect(),
            clients: BTreeMap::new(),
            generators: (0..count)
                .map(|_| GeneratorProcess::start(&session.target))
                .collect::<Result<_>>()?,
            reports: Vec::new(),
            figures: Vec::new(),
            lock_seconds: 0.0,
            generator_delay: Duration::ZERO,
            first_late_phase: None,
        })
    }

    /// The numbers of the clients for which `matches` is true.
    fn numbers(&self, matches: impl Fn(&FleetClient) -> bool) -> Vec<u32> {
        self.clients
            .values()
            .filter(|client| matches(client))
            .map(|client| client.number)
            .collect()
    }

    /// Lets all generators perform the same step, and waits for them.
    async fn perform(&mut self, step: &Step) -> Result<()> {
        let reports = try_join_all(
            self.generators
                .iter_mut()
                .map(|generator| generator.perform(step)),
        )
        .await?;
        self.record(reports);
        Ok(())
    }

    /// Keeps the reports of one step.
    fn record(&mut self, reports: Vec<GeneratorReport>) {
        for report in &reports {
            self.generator_delay = self.generator_delay.max(report.max_delay);
        }
        self.reports = reports;
    }

    /// Replaces the clients of the largest service in [`ROLLING_STEPS`] steps.
    async fn update_largest_service(&mut self) -> Result<()> {
        let old_clients = self.numbers(|client| client.role.publishes == 0);
        for batch in old_clients.chunks(old_clients.len().div_ceil(ROLLING_STEPS)) {
            let roles = batch.iter().map(|number| self.clients[number].role.clone());
            self.launch(roles.collect()).await?;
            self.converge().await?;

            self.stop(batch).await?;
            self.converge().await?;
        }
        Ok(())
    }

    /// Connects the clients of a killed node to the living nodes.
    async fn reconnect_clients_of(&mut self, node: usize) -> Result<()> {
        let orphans = self.clients.values().filter(|client| client.node == node);
        let roles = orphans.map(|client| (client.number, client.role.clone()));
        self.connect(roles.collect()).await
    }

    /// Starts a new client for each role. They count as running from now on, so a list is only
    /// right if it has their instances.
    async fn launch(&mut self, roles: Vec<ClientRole>) -> Result<()> {
        let first = self
            .clients
            .last_key_value()
            .map_or(0, |(last, _)| last + 1);
        let roles: Vec<(u32, ClientRole)> = (first..).zip(roles).collect();
        self.perform(&Step::Start(
            roles
                .iter()
                .map(|(number, role)| (*number, role.publishes))
                .collect(),
        ))
        .await?;
        self.connect(roles).await
    }

    /// Spreads clients over the living nodes, where each connects and registers its instance. When
    /// all have registered, they subscribe. Fails at the first error.
    async fn connect(&mut self, roles: Vec<(u32, ClientRole)>) -> Result<()> {
        let mut by_generator = vec![Vec::new(); self.generators.len()];
        for (index, (number, role)) in roles.into_iter().enumerate() {
            let node = self.live_nodes[index % self.live_nodes.len()];
            let client = FleetClient { number, role, node };
            // A client stays in its process when it reconnects, because it keeps its lists.
            by_generator[number as usize % self.generators.len()].push(client.clone());
            self.clients.insert(number, client);
        }

        let mut registrations = Vec::new();
        for (generator, clients) in self.generators.iter_mut().zip(by_generator) {
            registrations.push(async move { generator.perform(&Step::Register(clients)).await });
        }
        let reports = try_join_all(registrations).await?;
        self.record(reports);

        self.perform(&Step::Subscribe).await
    }

    /// Ends clients. They first stop counting as running in all processes, so that the removal of
    /// their instances is no error.
    async fn stop(&mut self, numbers: &[u32]) -> Result<()> {
        let stopped = numbers
            .iter()
            .filter_map(|number| self.clients.remove(number));
        let stopped = stopped
            .map(|client| (client.number, client.role.publishes))
            .collect();
        self.perform(&Step::Stop(stopped)).await?;
        self.perform(&Step::Disconnect(numbers.to_vec())).await
    }

    /// Waits until the lists of each client have exactly the instances of the running clients.
    async fn converge(&mut self) -> Result<()> {
        self.perform(&Step::Converge { wait: self.wait }).await
    }

    /// The process ids of the nodes that have not been killed.
    fn pids(&self) -> Vec<u32> {
        self.live_nodes
            .iter()
            .map(|node| self.session.target.pids[*node])
            .collect()
    }

    /// What the clients have received until their last step, and for how long the living nodes have
    /// held their locks.
    async fn totals(&self) -> Totals {
        let mut lock_seconds = 0.0;
        for node in &self.live_nodes {
            lock_seconds += self
                .session
                .metric(*node, "roster_lock_held_seconds_total")
                .await
                .unwrap_or(f64::NAN);
        }
        let sum =
            |count: fn(&GeneratorReport) -> u64| self.reports.iter().map(count).sum::<u64>() as f64;
        Totals {
            lists: sum(|report| report.lists),
            plain_bytes: sum(|report| report.plain_bytes),
            wire_bytes: sum(|report| report.wire_bytes),
            lock_seconds,
        }
    }

    /// Starts to measure a phase. Pass the result to [`Self::end`].
    async fn begin(&self, name: &'static str) -> Result<PhaseStart> {
        self.session.show_phase(name, 0);
        Ok(PhaseStart {
            name,
            totals: self.totals().await,
            meter: ResourceMeter::start(&self.pids())?,
        })
    }

    /// Waits until all lists are right, and records the duration, CPU time, traffic and peak memory
    /// of the phase.
    async fn end(&mut self, phase: &PhaseStart) -> Result<()> {
        self.converge().await?;

        let usage = phase.meter.read();
        let totals = self.totals().await;
        let peak = self.peak_resident_bytes()?;
        say(format_args!(
            "{}: {:.1} s",
            phase.name,
            usage.elapsed.as_secs_f64()
        ));

        let cpu_seconds = usage.cpu.unwrap_or_default().as_secs_f64();
        let lists = totals.lists - phase.totals.lists;
        let wire_bytes = totals.wire_bytes - phase.totals.wire_bytes;
        let lock_seconds = totals.lock_seconds - phase.totals.lock_seconds;
        self.lock_seconds += lock_seconds;

        let generator_delay = std::mem::take(&mut self.generator_delay);
        if generator_delay > MAX_GENERATOR_DELAY {
            self.first_late_phase
                .get_or_insert((phase.name, generator_delay));
        }

        let figures = [
            ("seconds", usage.elapsed.as_secs_f64()),
            ("server_cpu_seconds", cpu_seconds),
            ("lock_seconds", lock_seconds),
            ("lists", lists),
            ("plain_bytes", totals.plain_bytes - phase.totals.plain_bytes),
            ("wire_bytes", wire_bytes),
            ("wire_bytes_per_list", per(wire_bytes, lists)),
            ("server_cpu_per_list_us", per(cpu_seconds * 1e6, lists)),
            ("peak_node_rss_bytes", peak as f64),
            ("generator_max_delay_us", generator_delay.as_micros() as f64),
        ];
        for (name, value) in figures {
            self.figures.push((format!("{}_{name}", phase.name), value));
        }
        Ok(())
    }

    /// The most memory that any of the measured nodes has had.
    fn peak_resident_bytes(&self) -> Result<u64> {
        let mut peak = 0;
        for pid in self.pids() {
            let stats = ProcessStats::take(pid).context("a node has ended")?;
            peak = peak.max(stats.peak_resident_bytes);
        }
        Ok(peak)
    }
}
