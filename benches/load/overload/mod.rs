//! `roster bench overload`: overloads one of three throttled nodes, and checks that the other
//! callers hardly notice.
//!
//! The clients hold 60 % of the measured capacity, in an open loop (`load.rs`). One cause after the
//! other is added for a while. `observer.rs` watches the lists and the members, and `client.rs` is
//! the model of the Java SDK.

mod admin;
mod client;
mod load;
mod observer;

use std::{path::PathBuf, process::ExitCode, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, ensure};
use clap::ValueEnum;
use futures_util::{StreamExt as _, future::try_join_all, stream};
use reqwest::Method;
use roster_harness::client::{ServerEndpoint, flood, ignore_pushes};
use roster_process::{
    ClusterSize, CpuLimit,
    terminal::{print, say},
    this_program,
};
use serde::Serialize;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use self::{
    admin::{AdminClient, retry},
    client::{JavaClient, TIMEOUT},
    load::{LoadSample, OpenLoop, RequestMix},
    observer::{OverloadObserver, count_healthy},
};
use crate::{
    TemporaryCluster,
    verdict::{GeneratorTiming, Verdict},
};

/// Clients that send the base load.
const BUSY_CLIENTS: usize = 300;
/// Busy clients that provide the same service.
const CLIENTS_PER_SERVICE: usize = 3;
/// Providers of the watched service, including the quiet client.
const WATCHED_CLIENTS: usize = 12;
/// Providers of the largest service.
const LARGEST_CLIENTS: usize = 60;
/// Clients of the second user.
const OTHER_USER_CLIENTS: usize = 10;
/// Registrations per second while the largest service flaps.
const FLAPPING_RATE: f64 = 200.0;
/// Queries per second of the quiet client.
const QUIET_RATE: f64 = 2.0;
/// The highest CPU limit of a node to which the calibration raises it, in cores.
const MAX_CORES: f64 = 1.0;

const NODES: usize = 3;
/// The password of all users. The nodes listen only on the loopback interface.
const PASSWORD: &str = "overload-bench";
/// The service whose lists are checked, and the one that all busy clients subscribe to.
const WATCHED: &str = "watched";
const LARGEST: &str = "largest";
const BASE_LOAD: f64 = 0.6;
const RECOVERY_LIMIT: Duration = Duration::from_secs(30);
/// The time over which the capacity and the normal latency are measured.
const CALIBRATION_TIME: Duration = Duration::from_secs(5);
/// How long the nodes still run at full speed after the watched providers have registered.
const WARM_UP_TIME: Duration = Duration::from_secs(5);

#[derive(clap::Args)]
pub(crate) struct OverloadWorkload {
    /// The causes of overload, separated by commas [default: all]
    #[arg(long, value_delimiter = ',')]
    causes: Vec<OverloadCause>,
    /// How long each cause lasts
    #[arg(long, default_value = "30s", value_parser = humantime::parse_duration)]
    duration: Duration,
    /// The CPU limit of each node, in percent of a core. Lower it if the generator is late
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..))]
    cpu: u16,
    /// The Roster binary of the nodes [default: this one]
    #[arg(long)]
    binary: Option<PathBuf>,
    /// The command of a client in tests/system/clients. It is started as a provider and as a
    /// subscriber. May be given several times
    #[arg(long)]
    witness: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
enum OverloadCause {
    /// The clients of the first node send five times its capacity
    Surge,
    /// 300 connections keep 64 registrations each in flight at the first node
    Flood,
    /// Another user sends ten times the queries of the base load there
    Queries,
    /// The instances of the largest service change all the time
    Flapping,
    /// 64 logins of unknown users are in flight at the first node
    Logins,
    /// All clients reconnect at once, every 10 s
    Reconnects,
    /// The first node gets a third of its CPU. On a slow machine, `--cpu` is raised first
    CpuLimit,
}

impl OverloadCause {
    /// How many requests a second a node must be able to answer before this cause.
    fn min_capacity(self) -> f64 {
        match self {
            // A third of this, less the node's fixed costs, is shared with 100 busy clients. On a
            // slower node, `QUIET_RATE` is more than a fair share.
            Self::CpuLimit => 1_000.0,
            _ => 1.0,
        }
    }
}

/// What one cause did.
#[derive(Serialize)]
struct OverloadResult {
    cause: OverloadCause,
    /// What one node could answer before, in requests a second.
    capacity: f64,
    missing_instances: usize,
    nodes_down: usize,
    elections: usize,
    /// For the client with two requests a second.
    slowest_quiet_seconds: f64,
    /// The answers within the timeout for the busy clients of the first node, as a share of its
    /// capacity.
    goodput: f64,
    /// None if the latency was not back to normal within the limit.
    recovery_seconds: Option<f64>,
    /// How many busy clients each node had in the end. A node with most of them cannot recover.
    busy_clients: [usize; NODES],
    generator_late: bool,
}

impl OverloadResult {
    /// Whether the cluster withstood the overload. Inconclusive if the generator could not keep its
    /// rate.
    fn verdict(&self) -> Verdict {
        let is_stable = self.missing_instances + self.nodes_down + self.elections == 0;
        let has_goodput = self.cause != OverloadCause::Surge || self.goodput >= 0.8;
        // A reconnect ends the requests of the quiet client too.
        let is_fair = self.cause == OverloadCause::Reconnects
            || self.slowest_quiet_seconds < TIMEOUT.as_secs_f64();

        let has_withstood = is_stable && has_goodput && is_fair && self.recovery_seconds.is_some();
        Verdict::judge(
            !has_withstood,
            GeneratorTiming::late_if(self.generator_late),
        )
    }

    /// Prints the verdict and the figures in one line.
    fn print(&self) -> Result<()> {
        let Self {
            missing_instances,
            nodes_down,
            elections,
            slowest_quiet_seconds,
            ..
        } = self;
        let cause = self.cause.to_possible_value().expect("none is hidden");
        let recovery = match self.recovery_seconds {
            Some(seconds) => format!("recovered in {seconds:.0} s"),
            None => format!("no recovery, busy clients by node: {:?}", self.busy_clients),
        };

        print(format_args!(
            "{:13}{:11}{missing_instances} missing, {nodes_down} down, {elections} elections, \
             quiet client {slowest_quiet_seconds:.2} s, goodput {:.0} %, {recovery}",
            self.verdict().name(),
            cause.get_name(),
            self.goodput * 100.0
        ))?;
        Ok(())
    }
}

/// The cluster and its clients.
struct OverloadScenario {
    tasks: JoinSet<()>,
    limits: Vec<CpuLimit>,
    /// The usual CPU limit of each node.
    cores: f64,
    cluster: TemporaryCluster,
    admin: AdminClient,
    observer: OverloadObserver,
    /// With the token of the user of most clients.
    endpoints: Vec<ServerEndpoint>,
    /// The busy clients, by their first node.
    busy: [Vec<Arc<JavaClient>>; NODES],
    /// The providers of the watched service. The first one is the quiet client, which cannot leave
    /// the first node.
    watched: Vec<Arc<JavaClient>>,
    largest: Vec<Arc<JavaClient>>,
    other_user: Vec<Arc<JavaClient>>,
}

impl OverloadScenario {
    /// Starts a cluster with authentication, its clients and its observers. Returns once the
    /// watched providers have registered.
    async fn start(args: &OverloadWorkload) -> Result<Self> {
        let cluster = args.start_cluster()?;
        let admin = AdminClient::connect(cluster.addresses()).await?;
        let endpoints = admin.create_user("shop").await?;
        let other_user_endpoints = admin.create_user("batch").await?;

        let mut scenario = Self {
            tasks: JoinSet::new(),
            limits: Vec::new(),
            cores: f64::from(args.cpu) / 100.0,
            cluster,
            admin,
            observer: OverloadObserver::default(),
            endpoints,
            busy: Default::default(),
            watched: Vec::new(),
            largest: Vec::new(),
            other_user: Vec::new(),
        };
        scenario.spawn_clients(&other_user_endpoints);
        scenario.spawn_observers(&args.witness)?;
        retry(async || scenario.check_providers(args.witness.len()).await).await?;
        // The check covers only the watched service. Other clients may still be connecting.
        sleep(WARM_UP_TIME).await;
        Ok(scenario)
    }

    /// Throttles the nodes, but not below `min_capacity`. Returns the capacity of one node.
    async fn throttle(&mut self, min_capacity: f64) -> Result<f64> {
        loop {
            self.limits.clear();
            for pid in self.cluster.pids() {
                self.limits.push(CpuLimit::start(pid, self.cores)?);
            }

            let of_cluster = load::capacity(&self.busy.concat(), CALIBRATION_TIME).await;
            let capacity = of_cluster / NODES as f64;
            if capacity >= min_capacity {
                return Ok(capacity);
            }

            ensure!(
                self.cores < MAX_CORES,
                "a node answers only {capacity:.0} requests/s; use a release build and an idle \
                 machine"
            );
            self.cores = MAX_CORES.min(self.cores * 1.25);
        }
    }

    /// Starts all clients that imitate the Java SDK.
    fn spawn_clients(&mut self, other_user_endpoints: &[ServerEndpoint]) {
        let endpoints = self.endpoints.clone();
        for number in 0..BUSY_CLIENTS {
            let client = self.spawn_client(
                number,
                format!("service-{}", number / CLIENTS_PER_SERVICE),
                &endpoints,
            );
            self.busy[number % NODES].push(client);
        }

        // The quiet client and the other user know only the first node, so they cannot escape
        // from its overload.
        let quiet_client = self.spawn_client(0, WATCHED.into(), &endpoints[..1]);
        self.watched.push(quiet_client);
        for number in 1..WATCHED_CLIENTS {
            let client = self.spawn_client(number, WATCHED.into(), &endpoints);
            self.watched.push(client);
        }

        for number in 0..LARGEST_CLIENTS {
            let client = self.spawn_client(number, LARGEST.into(), &endpoints);
            self.largest.push(client);
        }

        let first_node = &other_user_endpoints[..1];
        for number in 0..OTHER_USER_CLIENTS {
            let client = self.spawn_client(number, format!("batch-{number}"), first_node);
            self.other_user.push(client);
        }
    }

    /// Starts a provider of `service`. Providers of the watched service also subscribe to it, and
    /// all others to the largest service.
    fn spawn_client(
        &mut self,
        number: usize,
        service: String,
        nodes: &[ServerEndpoint],
    ) -> Arc<JavaClient> {
        let (subscribed, on_push) = if service == WATCHED {
            (WATCHED, self.observer.on_push())
        } else {
            (LARGEST, ignore_pushes())
        };
        let client = JavaClient::new(number, service);
        let task = client.clone().run(nodes.to_vec(), subscribed, on_push);
        self.tasks.spawn(task);
        client
    }

    /// Starts each witness (a program that uses a real SDK) twice: as a provider of the watched
    /// service, and as a subscriber. Also polls each node.
    fn spawn_observers(&mut self, witnesses: &[String]) -> Result<()> {
        let nodes = &self.admin.nodes;
        for (port, command) in (8_000..).zip(witnesses) {
            // The provider knows only the node that is overloaded.
            let instance = format!("127.9.0.1:{port}");
            let provider = self
                .observer
                .start_witness(command, &nodes[0], Some(&instance))?;
            self.tasks.spawn(provider);

            // The subscriber knows all nodes, and has no instance to register.
            let subscriber = self
                .observer
                .start_witness(command, &nodes.join(","), None)?;
            self.tasks.spawn(subscriber);
        }

        for node in 0..NODES {
            let polling = self.observer.clone().poll(self.admin.clone(), node);
            self.tasks.spawn(polling);
        }
        Ok(())
    }

    /// Fails unless the first node and all witnesses list all providers of the watched service.
    async fn check_providers(&self, witnesses: usize) -> Result<()> {
        let providers = self.watched.len() + witnesses;
        let path = format!("/nacos/v1/ns/instance/list?serviceName={WATCHED}");
        let list = self.admin.call(0, Method::GET, &path).await?;

        ensure!(
            count_healthy(&list) == providers,
            "not all providers have registered"
        );
        ensure!(
            self.observer.count_witnesses_with(providers) == witnesses,
            "a witness has no complete list"
        );
        Ok(())
    }

    /// Inflicts one cause of overload, waits for the recovery, and returns what was observed.
    async fn measure(
        &mut self,
        cause: OverloadCause,
        args: &OverloadWorkload,
        base: &BaseLoad,
    ) -> Result<OverloadResult> {
        let extra = self.apply(cause, args, base.capacity).await?;
        // Goodput is measured at the first node, which is the one that is overloaded.
        let usual = base.busy[0].take();
        // It counts the requests of the busy clients that were answered in time. Only in a surge
        // do these clients send the extra requests too.
        let mut in_time = usual.in_time;
        if cause == OverloadCause::Surge {
            in_time += extra.in_time;
        }
        let in_time_per_second = in_time as f64 / args.duration.as_secs_f64();

        let recovery_seconds = wait_for_recovery(&base.busy, base.normal_latency).await;
        let observed = self.observer.take();
        // The tasks run forever, unless the program of a witness exits.
        ensure!(self.tasks.try_join_next().is_none(), "a witness has ended");

        let providers = self.watched.len() + args.witness.len();
        // If no list of the watched service was seen, no provider was seen missing.
        let fewest_listed = observed.shortest_list.unwrap_or(providers);
        Ok(OverloadResult {
            cause,
            capacity: base.capacity,
            missing_instances: providers.saturating_sub(fewest_listed),
            nodes_down: observed.down.len(),
            // Each term after the first one means an election.
            elections: observed.terms.len().saturating_sub(1),
            slowest_quiet_seconds: base.quiet.take().max_latency().as_secs_f64(),
            goodput: in_time_per_second / base.capacity,
            recovery_seconds,
            busy_clients: self.busy_clients_by_node(),
            generator_late: usual.is_late() || extra.is_late(),
        })
    }

    /// How many busy clients have their latest connection to each node.
    fn busy_clients_by_node(&self) -> [usize; NODES] {
        let mut counts = [0; NODES];
        for client in self.busy.iter().flatten() {
            counts[client.node()] += 1;
        }
        counts
    }

    /// Inflicts one cause of overload for `--duration`. Returns the statistics of the fixed-rate
    /// requests that it added, which are empty for causes without such requests. `capacity` is that
    /// of one node, in requests a second.
    async fn apply(
        &mut self,
        cause: OverloadCause,
        args: &OverloadWorkload,
        capacity: f64,
    ) -> Result<LoadSample> {
        let duration = args.duration;
        let mut extra = LoadSample::default();
        match cause {
            OverloadCause::Surge => {
                // Together with the base load, this is five times the capacity.
                let rate = (5.0 - BASE_LOAD) * capacity;
                extra = add_load(&self.busy[0], RequestMix::Usual, rate, duration).await;
            }
            OverloadCause::Queries => {
                // Ten times the queries of the base load, which are 90 % of its requests.
                let rate = 10.0 * 0.9 * BASE_LOAD * capacity;
                extra = add_load(&self.other_user, RequestMix::Queries, rate, duration).await;
            }
            OverloadCause::Flapping => {
                extra = add_load(
                    &self.largest,
                    RequestMix::Registrations,
                    FLAPPING_RATE,
                    duration,
                )
                .await;
            }
            OverloadCause::Flood => {
                flood(&self.endpoints[0], duration).await?;
            }
            OverloadCause::CpuLimit => {
                let pid = self.cluster.pids()[0];
                self.limits[0] = CpuLimit::start(pid, self.cores / 3.0)?;
                sleep(duration).await;
                self.limits[0] = CpuLimit::start(pid, self.cores)?;
            }
            OverloadCause::Logins => self.flood_logins(duration).await?,
            OverloadCause::Reconnects => self.force_reconnects(duration).await?,
        }
        Ok(extra)
    }

    /// Keeps logins of unknown users in flight. Fails if a known user cannot log in halfway.
    async fn flood_logins(&self, duration: Duration) -> Result<()> {
        let guests = stream::iter(0_u64..).for_each_concurrent(64, |number| async move {
            let _ = self.admin.log_in(0, &format!("guest-{number}")).await;
        });
        let known_user = async {
            sleep(duration / 2).await;
            self.admin.log_in(0, "shop").await
        };

        let (_, token) = tokio::join!(timeout(duration, guests), known_user);
        token.context("a known user cannot log in during the flood of logins")?;
        Ok(())
    }

    /// Has all nodes ask all their clients to reconnect, at the same time and every 10 s.
    async fn force_reconnects(&self, duration: Duration) -> Result<()> {
        let path = "/nacos/v2/core/loader/reloadCurrent?count=0";
        let end = Instant::now() + duration;
        while Instant::now() < end {
            // One after the other, a later node would also send on the clients that have just come.
            try_join_all((0..NODES).map(|node| self.admin.call(node, Method::GET, path))).await?;
            sleep(Duration::from_secs(10).min(end - Instant::now())).await;
        }
        Ok(())
    }
}

/// Sends `rate` requests a second for `duration`, and returns their statistics.
async fn add_load(
    clients: &[Arc<JavaClient>],
    mix: RequestMix,
    rate: f64,
    duration: Duration,
) -> LoadSample {
    let load = OpenLoop::start(clients, mix, rate);
    sleep(duration).await;
    load.take()
}

/// The requests that go on during all causes of overload.
struct BaseLoad {
    /// What one node can answer, in requests a second.
    capacity: f64,
    busy: [OpenLoop; NODES],
    quiet: OpenLoop,
    /// The 99th percentile without overload.
    normal_latency: Duration,
}

impl BaseLoad {
    /// Measures the capacity, and starts to use [`BASE_LOAD`] of it. Fails if that is too much.
    async fn start(scenario: &mut OverloadScenario, min_capacity: f64) -> Result<Self> {
        let capacity = scenario.throttle(min_capacity).await?;
        let busy = scenario
            .busy
            .each_ref()
            .map(|clients| OpenLoop::start(clients, RequestMix::Usual, BASE_LOAD * capacity));
        let quiet_client = &scenario.watched[..1];
        let quiet = OpenLoop::start(quiet_client, RequestMix::Queries, QUIET_RATE);

        let normal_latency = measure_latency(&busy, CALIBRATION_TIME).await;
        say(format_args!(
            "capacity of a node with {:.2} cores: {capacity:.0} requests/s; 99th percentile at \
             60 % of it: {normal_latency:.0?}",
            scenario.cores
        ));
        ensure!(
            normal_latency < TIMEOUT / 3,
            "the nodes cannot hold the base load; raise --cpu, or use a quieter machine"
        );

        // Discard what was recorded before the next cause.
        quiet.take();
        Ok(Self {
            capacity,
            busy,
            quiet,
            normal_latency,
        })
    }
}

impl OverloadWorkload {
    /// Starts the nodes, with authentication. All other settings have their defaults.
    fn start_cluster(&self) -> Result<TemporaryCluster> {
        let binary = match &self.binary {
            Some(binary) => binary.clone(),
            None => this_program()?,
        };

        let flags = ["--auth", "on", "--admin-password", PASSWORD].map(str::to_owned);
        let size = ClusterSize::voters(NODES);
        TemporaryCluster::start(&binary, size, &std::env::temp_dir(), &flags)
    }

    /// The causes to inflict: those of `--causes`, or else all.
    fn causes(&self) -> &[OverloadCause] {
        if self.causes.is_empty() {
            return OverloadCause::value_variants();
        }
        &self.causes
    }
}

/// Discards what the loads have recorded, waits for `time`, and returns the worst of their 99th
/// percentiles in that time.
async fn measure_latency(loads: &[OpenLoop], time: Duration) -> Duration {
    for load in loads {
        drop(load.take());
    }
    sleep(time).await;
    loads
        .iter()
        .map(|load| load.take().latency(0.99))
        .max()
        .unwrap_or_default()
}

/// Waits until the latency has been back for 2 s at twice `normal` plus one period of the CPU
/// limit, or less. Returns the seconds that this took, or `None` after [`RECOVERY_LIMIT`].
async fn wait_for_recovery(loads: &[OpenLoop], normal: Duration) -> Option<f64> {
    let began = Instant::now();
    let recovered = async {
        while measure_latency(loads, Duration::from_secs(2)).await
            > 2 * normal + Duration::from_millis(100)
        {}
    };
    timeout(RECOVERY_LIMIT, recovered)
        .await
        .ok()
        .map(|()| began.elapsed().as_secs_f64())
}

/// Runs `roster bench overload`: starts a throttled cluster under a base load, and inflicts one
/// cause of overload after the other. Prints a line for each, or all results as JSON. The exit code
/// follows the worst verdict.
pub(crate) async fn run(args: &OverloadWorkload, as_json: bool) -> Result<ExitCode> {
    let mut scenario = OverloadScenario::start(args).await?;
    let mut base = BaseLoad::start(&mut scenario, args.causes()[0].min_capacity()).await?;
    // Discard what was observed before the first cause.
    scenario.observer.take();

    let mut results = Vec::new();
    for &cause in args.causes() {
        if base.capacity < cause.min_capacity() {
            // The old load must end before the capacity is measured again.
            drop(base);
            base = BaseLoad::start(&mut scenario, cause.min_capacity()).await?;
        }

        let result = scenario.measure(cause, args, &base).await?;
        if !as_json {
            result.print()?;
        }
        results.push(result);
    }

    let verdicts = Vec::from_iter(results.iter().map(OverloadResult::verdict));
    let worst = verdicts.iter().copied().max().unwrap_or_default();
    if as_json {
        let report = serde_json::json!({
            "workload": "overload",
            "runs": results,
            "verdict": worst,
        });
        print(format_args!("{report}"))?;
    } else {
        let counts = [Verdict::Passed, Verdict::Failed, Verdict::Inconclusive].map(|verdict| {
            let count = verdicts.iter().filter(|other| **other == verdict).count();
            format!("{count} {}", verdict.name())
        });
        print(format_args!("{}", counts.join(", ")))?;
    }
    Ok(worst.exit_code())
}
