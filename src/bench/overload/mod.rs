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
use futures_util::{StreamExt as _, stream};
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
    load::{OpenLoop, RequestMix},
    observer::{OverloadObserver, count_healthy},
};
use crate::TemporaryCluster;

const NODES: usize = 3;
/// The password of all users. The nodes listen only on the loopback interface.
const PASSWORD: &str = "overload-bench";
/// The service whose lists are checked, and the one that all busy clients subscribe to.
const WATCHED: &str = "watched";
const LARGEST: &str = "largest";
const BASE_LOAD: f64 = 0.6;
const RECOVERY_LIMIT: Duration = Duration::from_secs(30);
/// The time over which the capacity and the normal latency are measured.
const SAMPLE: Duration = Duration::from_secs(5);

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
    /// The command of a client in tests/clients. It is started as a provider and as a subscriber.
    /// May be given several times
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
    /// The first node gets a third of its CPU
    CpuLimit,
    /// The instances of the largest service change all the time
    Flapping,
    /// 64 logins of unknown users are in flight at the first node
    Logins,
    /// All clients reconnect at once, every 10 s
    Reconnects,
}

/// What one cause did.
#[derive(Serialize)]
struct OverloadResult {
    cause: OverloadCause,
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
    generator_late: bool,
}

impl OverloadResult {
    /// `passed` if the cluster withstood the overload, and `failed` if not. `invalid` if the
    /// generator could not keep its rate, so that the result proves nothing.
    fn verdict(&self) -> &'static str {
        let is_kept = self.missing_instances + self.nodes_down + self.elections == 0
            && self.recovery_seconds.is_some()
            && (self.cause != OverloadCause::Surge || self.goodput >= 0.8)
            // A reconnect ends the requests of the quiet client too.
            && (self.cause == OverloadCause::Reconnects || self.slowest_quiet_seconds < TIMEOUT.as_secs_f64());
        match (self.generator_late, is_kept) {
            (true, _) => "invalid",
            (false, true) => "passed",
            (false, false) => "failed",
        }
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
        let recovery = self
            .recovery_seconds
            .map_or("no recovery".to_owned(), |seconds| {
                format!("recovered in {seconds:.0} s")
            });
        print(format_args!(
            "{:8}{:11}{missing_instances} missing, {nodes_down} down, {elections} elections, \
             quiet client {slowest_quiet_seconds:.2} s, goodput {:.0} %, {recovery}",
            self.verdict(),
            self.cause
                .to_possible_value()
                .expect("none is hidden")
                .get_name(),
            self.goodput * 100.0
        ))?;
        Ok(())
    }
}

/// The cluster and its clients.
struct OverloadScenario {
    tasks: JoinSet<()>,
    limits: Vec<CpuLimit>,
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
    /// Starts a cluster with authentication, its clients and its observers. Throttles the nodes
    /// once the watched providers have registered.
    async fn start(args: &OverloadWorkload) -> Result<Self> {
        let binary = args.binary.clone().map_or_else(this_program, Ok)?;
        let mut flags =
            Vec::from(["--auth", "on", "--admin-password", PASSWORD].map(str::to_owned));
        // Rebalancing would move the load away from the first node. An older binary does not know
        // the setting.
        if args.binary.is_none() {
            flags.push("--rebalance-interval=0s".to_owned());
        }
        let cluster = TemporaryCluster::start(
            &binary,
            ClusterSize::voters(NODES),
            &std::env::temp_dir(),
            &flags,
        )?;
        let admin = AdminClient::connect(cluster.addresses()).await?;
        let endpoints = admin.create_user("shop").await?;
        let of_other_user = admin.create_user("batch").await?;
        let mut tasks = JoinSet::new();
        let observer = OverloadObserver::default();
        let mut client = |number: usize, service: String, nodes: &[ServerEndpoint]| {
            let (subscribed, on_push) = if service == WATCHED {
                (WATCHED, observer.on_push())
            } else {
                (LARGEST, ignore_pushes())
            };
            let client = JavaClient::new(number, service);
            tasks.spawn(client.clone().run(nodes.to_vec(), subscribed, on_push));
            client
        };
        let busy = std::array::from_fn(|node| {
            (node..300)
                .step_by(NODES)
                .map(|number| client(number, format!("service-{}", number / 3), &endpoints))
                .collect()
        });
        let watched: Vec<_> = (0..12)
            .map(|number| {
                client(
                    number,
                    WATCHED.into(),
                    if number == 0 {
                        &endpoints[..1]
                    } else {
                        &endpoints
                    },
                )
            })
            .collect();
        let largest = (0..60)
            .map(|number| client(number, LARGEST.into(), &endpoints))
            .collect();
        let other_user = (0..10)
            .map(|number| client(number, format!("batch-{number}"), &of_other_user[..1]))
            .collect();
        for (port, command) in (8_000..).zip(&args.witness) {
            // The provider knows only the node that is overloaded.
            tasks.spawn(observer.witness(
                command,
                &admin.nodes[0],
                Some(format!("127.9.0.1:{port}")),
            )?);
            tasks.spawn(observer.witness(command, &admin.nodes.join(","), None)?);
        }
        for node in 0..NODES {
            tasks.spawn(observer.clone().poll(admin.clone(), node));
        }
        retry(async || {
            let list = admin
                .call(
                    0,
                    Method::GET,
                    &format!("/nacos/v1/ns/instance/list?serviceName={WATCHED}"),
                )
                .await?;
            let providers = watched.len() + args.witness.len();
            ensure!(
                count_healthy(&list) == providers,
                "not all providers have registered"
            );
            ensure!(
                observer.count_witnesses_with(providers) == args.witness.len(),
                "a witness has no complete list"
            );
            Ok(())
        })
        .await?;
        sleep(SAMPLE).await;
        let limits = cluster
            .pids()
            .into_iter()
            .map(|pid| CpuLimit::start(pid, args.cores()))
            .collect::<Result<_>>()?;
        Ok(Self {
            tasks,
            limits,
            cluster,
            admin,
            observer,
            endpoints,
            busy,
            watched,
            largest,
            other_user,
        })
    }

    /// Inflicts one cause of overload for `--duration`. Returns the statistics of the fixed-rate
    /// requests that it added, which are empty for causes without such requests. `capacity` is that
    /// of one node, in requests a second.
    async fn apply(
        &mut self,
        cause: OverloadCause,
        args: &OverloadWorkload,
        capacity: f64,
    ) -> Result<load::LoadSample> {
        let extra = match cause {
            OverloadCause::Surge => Some(OpenLoop::start(
                &self.busy[0],
                RequestMix::Usual,
                (5.0 - BASE_LOAD) * capacity,
            )),
            OverloadCause::Queries => Some(OpenLoop::start(
                &self.other_user,
                RequestMix::Queries,
                10.0 * 0.9 * BASE_LOAD * capacity,
            )),
            OverloadCause::Flapping => Some(OpenLoop::start(
                &self.largest,
                RequestMix::Registrations,
                200.0,
            )),
            _ => None,
        };
        match cause {
            OverloadCause::Flood => _ = flood(&self.endpoints[0], args.duration).await?,
            OverloadCause::CpuLimit => {
                let pid = self.cluster.pids()[0];
                self.limits[0] = CpuLimit::start(pid, args.cores() / 3.0)?;
                sleep(args.duration).await;
                self.limits[0] = CpuLimit::start(pid, args.cores())?;
            }
            OverloadCause::Logins => {
                let log_in = async |number: u64| {
                    drop(self.admin.log_in(0, &format!("guest-{number}")).await)
                };
                let guests = timeout(
                    args.duration,
                    stream::iter(0..).for_each_concurrent(64, &log_in),
                );
                let known_user = async {
                    sleep(args.duration / 2).await;
                    self.admin.log_in(0, "shop").await
                };
                let (_, token) = tokio::join!(guests, known_user);
                token.context("a known user cannot log in during the flood of logins")?;
            }
            OverloadCause::Reconnects => {
                let end = Instant::now() + args.duration;
                while Instant::now() < end {
                    for node in 0..NODES {
                        self.admin
                            .call(
                                node,
                                Method::GET,
                                "/nacos/v2/core/loader/reloadCurrent?count=0",
                            )
                            .await?;
                    }
                    sleep(Duration::from_secs(10).min(end - Instant::now())).await;
                }
            }
            OverloadCause::Surge | OverloadCause::Queries | OverloadCause::Flapping => {
                sleep(args.duration).await
            }
        }
        Ok(extra.map(|load| load.take()).unwrap_or_default())
    }
}

impl OverloadWorkload {
    /// The CPU limit of each node, in cores.
    fn cores(&self) -> f64 {
        f64::from(self.cpu) / 100.0
    }
}

/// Discards what the loads have recorded, waits for `time`, and returns the worst of their 99th
/// percentiles in that time.
async fn latency(loads: &[OpenLoop], time: Duration) -> Duration {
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
async fn recovery(loads: &[OpenLoop], normal: Duration) -> Option<f64> {
    let began = Instant::now();
    let recovered = async {
        while latency(loads, Duration::from_secs(2)).await > 2 * normal + Duration::from_millis(100)
        {
        }
    };
    timeout(RECOVERY_LIMIT, recovered)
        .await
        .ok()
        .map(|()| began.elapsed().as_secs_f64())
}

/// Runs `roster bench overload`: starts a throttled cluster under a base load, and inflicts one
/// cause of overload after the other. Prints a line for each, or all results as JSON. The exit code
/// is a failure unless all have passed.
pub(crate) async fn run(args: &OverloadWorkload, as_json: bool) -> Result<ExitCode> {
    let mut scenario = OverloadScenario::start(args).await?;
    let capacity = load::capacity(&scenario.busy.concat(), SAMPLE).await / NODES as f64;
    ensure!(capacity > 0.0, "the nodes answer no request; raise --cpu");
    let base = scenario
        .busy
        .each_ref()
        .map(|clients| OpenLoop::start(clients, RequestMix::Usual, BASE_LOAD * capacity));
    let quiet = OpenLoop::start(&scenario.watched[..1], RequestMix::Queries, 2.0);
    let normal = latency(&base, SAMPLE).await;
    say(format_args!(
        "capacity of a node: {capacity:.0} requests/s; 99th percentile at 60 % of it: {normal:.0?}"
    ));
    ensure!(
        normal < TIMEOUT / 3,
        "the nodes cannot hold the base load; raise --cpu, or use a quieter machine"
    );
    let mut results = Vec::new();
    let providers = scenario.watched.len() + args.witness.len();
    // Discard what was recorded before the first cause.
    quiet.take();
    scenario.observer.take();
    for &cause in if args.causes.is_empty() {
        OverloadCause::value_variants()
    } else {
        &args.causes
    } {
        let extra = scenario.apply(cause, args, capacity).await?;
        let usual = base[0].take();
        let in_time = usual.in_time
            + if cause == OverloadCause::Surge {
                extra.in_time
            } else {
                0
            };
        let recovery_seconds = recovery(&base, normal).await;
        let seen = scenario.observer.take();
        ensure!(
            scenario.tasks.try_join_next().is_none(),
            "a witness has ended"
        );
        let result = OverloadResult {
            cause,
            missing_instances: providers.saturating_sub(seen.shortest_list.unwrap_or(providers)),
            nodes_down: seen.down.len(),
            elections: seen.terms.len().saturating_sub(1),
            slowest_quiet_seconds: quiet.take().latency(1.0).as_secs_f64(),
            goodput: in_time as f64 / args.duration.as_secs_f64() / capacity,
            recovery_seconds,
            generator_late: [usual, extra]
                .iter()
                .any(|sample| sample.sent_late * 50 > sample.sent),
        };
        if !as_json {
            result.print()?;
        }
        results.push(result);
    }
    let failed = results
        .iter()
        .filter(|result| result.verdict() != "passed")
        .count();
    if as_json {
        print(format_args!(
            "{}",
            serde_json::json!({"workload": "overload", "capacity": capacity, "runs": results})
        ))?;
    } else {
        print(format_args!(
            "{} passed, {failed} failed",
            results.len() - failed
        ))?;
    }
    Ok(if failed == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}
