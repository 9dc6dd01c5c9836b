//! `roster bench`, the load generator (feature `load`). It measures any server that speaks the
//! Nacos naming protocol.
//!
//! Take one call of `roster bench register`. [`run`] creates a session for the server, with service
//! names that no earlier run has used. The workload opens its connections, and creates a worker for
//! each call in flight. The closed loop lets a worker register an instance, records the latency or
//! counts the failure, and starts the next call at once. When the time is over, the latencies of
//! all workers are merged and printed, with the CPU time and the memory of the server if its
//! process id is known.
//!
//! - Each workload is a subcommand with its own file. `register.rs` is the simplest one: start
//!   there.
//! - `session.rs` has what all workloads need, `closed_loop.rs` makes calls as fast as they are
//!   answered, and `report.rs` prints the results. `comparison.rs` alternates between two binaries.
//! - The gRPC client is in `roster_harness::client`, the HTTP client in `http/`. They share only
//!   the protobuf envelope with the server, so that they do not repeat its mistakes.
//!
//! Failed calls, wrong responses and lost pushes are counted, and make the command fail.

#![expect(
    clippy::disallowed_methods,
    reason = "a load generator measures real time"
)]

mod beat;
mod closed_loop;
mod comparison;
mod configs;
mod convergence;
mod fleet;
mod hold;
mod http;
mod http_query;
mod http_register;
mod overload;
mod persist;
mod push;
mod query;
mod register;
mod report;
mod scale;
mod session;
mod verdict;

use std::{process::ExitCode, time::Duration};

use anyhow::{Result, ensure};
use futures_util::future::LocalBoxFuture;
pub use persist::TemporaryCluster;
use report::{BenchReport, RunResult};
use roster_model::ContextPath;
use roster_process::this_program;
use session::{BenchSession, BenchTarget};

/// Put load on a Nacos server and measure it
#[derive(clap::Args)]
pub struct BenchArgs {
    #[command(flatten)]
    common: CommonBenchArgs,
    #[command(subcommand)]
    command: BenchCommand,
}

#[derive(clap::Subcommand)]
enum BenchCommand {
    #[command(flatten)]
    Measure(Workload),
    /// Overload a temporary cluster in several ways, and check that only the caller who causes it
    /// is slowed
    Overload(overload::OverloadWorkload),
    /// Run some clients of a fleet. `roster bench fleet` starts this command
    #[command(hide = true)]
    FleetGenerator,
}

#[derive(clap::Args)]
struct CommonBenchArgs {
    /// host:port of the server (main port). The gRPC port is 1000 higher. Give it several times to
    /// compare servers
    #[arg(long, global = true, default_value = "127.0.0.1:8848")]
    server: Vec<String>,
    /// host:port of all nodes of a cluster, separated by commas. The connections are spread over
    /// them
    #[arg(long, global = true, value_delimiter = ',', conflicts_with = "server")]
    servers: Vec<String>,
    /// Process id of the server on this machine, to measure its CPU time and memory. Give one for
    /// each server
    #[arg(long, global = true)]
    server_pid: Vec<u32>,
    /// Context path of the server's HTTP API. Use / if it has none
    #[arg(long, global = true, default_value = "/nacos")]
    context_path: ContextPath,
    /// Longest wait for a connection or a response
    #[arg(long, global = true, default_value = "10s", value_parser = humantime::parse_duration)]
    timeout: Duration,
    /// Do not announce gzip, like the Go and Rust SDKs. By default gRPC clients announce it, like
    /// the Java and Python SDKs
    #[arg(long, global = true)]
    no_gzip: bool,
    /// Print one JSON object instead of a table
    #[arg(long, global = true)]
    json: bool,
}

#[derive(clap::Subcommand)]
enum Workload {
    /// Register new services or changed instances over gRPC, as fast as the server answers
    Register(register::RegisterWorkload),
    /// Query one service over gRPC, as fast as the server answers
    Query(query::QueryWorkload),
    /// Register instances over HTTP, as fast as the server answers
    HttpRegister(http_register::HttpRegisterWorkload),
    /// Query one service over HTTP, as fast as the server answers
    HttpQuery(http_query::HttpQueryWorkload),
    /// Send heartbeats over HTTP, as fast as the server answers or at the rate of real clients
    Beat(beat::BeatWorkload),
    /// Change an instance and measure when each subscriber gets the push
    Push(push::PushWorkload),
    /// Change an instance on the first node of --servers and measure when subscribers on the other
    /// nodes get the push
    Convergence(convergence::ConvergenceWorkload),
    /// Write persistent instances through all nodes of --servers, or of a temporary cluster, and
    /// compare with the speed of fdatasync or with another binary
    Persist(persist::PersistWorkload),
    /// Compare with another binary what it costs to deliver, replicate and apply configs
    Configs(configs::ConfigsWorkload),
    /// Keep idle connections open, with or without instances, and measure what they cost
    Hold(hold::HoldWorkload),
    /// Fill a temporary node with very many instances and measure what a few changes cost
    Scale(scale::ScaleWorkload),
    /// Start 15,000 clients on a temporary cluster, update their largest service, and kill a node
    Fleet(fleet::FleetWorkload),
}

impl Workload {
    fn name(&self) -> &'static str {
        match self {
            Self::Register(_) => "register",
            Self::Query(_) => "query",
            Self::HttpRegister(_) => "http-register",
            Self::HttpQuery(_) => "http-query",
            Self::Beat(_) => "beat",
            Self::Push(_) => "push",
            Self::Convergence(_) => "convergence",
            Self::Persist(_) => "persist",
            Self::Configs(_) => "configs",
            Self::Hold(_) => "hold",
            Self::Scale(_) => "scale",
            Self::Fleet(_) => "fleet",
        }
    }

    /// Runs this workload against the servers of `session`, or against nodes that it starts itself.
    /// Returns one result, except that `persist` has one for each number of writers, and `configs`,
    /// `scale` and `fleet` have one for each binary.
    async fn run(&self, session: &BenchSession) -> Result<Vec<RunResult>> {
        let run = match self {
            Self::Persist(args) => return persist::run(session, args).await,
            Self::Configs(args) => return configs::run(session, args).await,
            Self::Scale(args) => return scale::run(session, args).await,
            Self::Fleet(args) => return fleet::run(session, args).await,
            Self::Register(args) => register::run(session, args).await,
            Self::Query(args) => query::run(session, args).await,
            Self::HttpRegister(args) => http_register::run(session, args).await,
            Self::HttpQuery(args) => http_query::run(session, args).await,
            Self::Beat(args) => beat::run(session, args).await,
            Self::Push(args) => push::run(session, args, push::SubscriberNodes::AllNodes).await,
            Self::Convergence(args) => convergence::run(session, args).await,
            Self::Hold(args) => hold::run(session, args).await,
        };
        Ok(vec![run?])
    }
}

/// Runs `roster bench`, and prints the report. The exit code is a failure if a call failed, an
/// answer was wrong, something was lost, or a check of `overload` did not pass. It is 3 if the
/// load generator was the bottleneck.
pub fn run(args: BenchArgs) -> LocalBoxFuture<'static, Result<ExitCode>> {
    Box::pin(execute(args))
}

/// Runs the workload against one target after the other, and prints a common report. `persist` gets
/// a temporary cluster unless `--servers` is given.
async fn execute(mut args: BenchArgs) -> Result<ExitCode> {
    let workload = match args.command {
        BenchCommand::Measure(workload) => workload,
        BenchCommand::Overload(scenario) => {
            return overload::run(&scenario, args.common.json).await;
        }
        BenchCommand::FleetGenerator => {
            return fleet::generator::serve(&args.common.targets()?[0]).await;
        }
    };

    // The cluster stops when this function returns.
    let temporary_cluster = match &workload {
        Workload::Persist(persist)
            if args.common.servers.is_empty() && !persist.is_comparison() =>
        {
            Some(persist.start_nodes(&this_program()?, &args.common.context_path)?)
        }
        _ => None,
    };
    if let Some(cluster) = &temporary_cluster {
        args.common.servers = cluster.addresses();
        args.common.server_pid = cluster.pids();
    }

    let targets = args.common.targets()?;
    let mut runs = Vec::new();
    for mut target in targets {
        target.context = args.common.context_path.clone();
        let mut session = BenchSession::new(target, args.common.json);
        session.log_in().await?;
        runs.extend(workload.run(&session).await?);
        session.progress.finish_and_clear();
    }

    let mut report = BenchReport::new(workload.name(), runs);
    match workload {
        // Its runs have different loads, so they cannot be compared.
        Workload::Persist(persist) if !persist.is_comparison() => report.ratios.clear(),
        Workload::Scale(_) => report.goals = scale::GOALS,
        _ => {}
    }
    report.print(args.common.json)?;
    Ok(report.verdict().exit_code())
}

impl CommonBenchArgs {
    /// What to measure: one cluster for `--servers`, or else a separate target for each `--server`.
    fn targets(&self) -> Result<Vec<BenchTarget>> {
        let cluster_nodes = &self.servers;
        let separate_servers = &self.server;
        let is_cluster = !cluster_nodes.is_empty();
        let server_count = if is_cluster {
            cluster_nodes.len()
        } else {
            separate_servers.len()
        };
        let pid_count = self.server_pid.len();
        ensure!(
            pid_count == 0 || pid_count == server_count,
            "there are {server_count} servers but {pid_count} --server-pid. Give one for each \
             server, or none"
        );

        if is_cluster {
            return Ok(vec![self.target(cluster_nodes, self.server_pid.clone())?]);
        }

        let mut targets = Vec::new();
        for (index, server) in separate_servers.iter().enumerate() {
            let pids = Vec::from_iter(self.server_pid.get(index).copied());
            targets.push(self.target(std::slice::from_ref(server), pids)?);
        }
        Ok(targets)
    }

    /// One target with these nodes and the common options.
    fn target(&self, servers: &[String], pids: Vec<u32>) -> Result<BenchTarget> {
        let target = BenchTarget::parse(servers, pids, self.timeout)?;
        Ok(target.accepting_gzip(!self.no_gzip))
    }
}
