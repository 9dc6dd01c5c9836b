//! `roster bench probe`: compares the CPU time of a health check with that of a bare loop that only connects.
//!
//! A temporary node checks instances by TCP. Their addresses are in 127.0.0.0/8, which all lead to one listener. The listener is a
//! process of its own, so that accepting costs neither side anything. Then this process connects to the same addresses, one after
//! the other, as often as the node did.

use std::{
    io::Read,
    net::Ipv4Addr,
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use tokio::{
    net::{TcpListener, TcpStream},
    task::spawn_blocking,
    time,
};

use super::{
    http::{HttpCaller, message},
    persist::{TemporaryCluster, this_program},
    report::{RunResult, per},
    session::BenchSession,
};
use crate::chaos::{ChildProcess, client::ClientInstance, free_ports};

/// Instances in one request.
const BATCH: usize = 1_000;
/// Longest wait for the listener to start.
const START: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_millis(20);

#[derive(clap::Args)]
pub struct ProbeWorkload {
    /// Number of instances that are checked
    #[arg(long, default_value_t = 50_000)]
    instances: usize,
    /// How long to count checks
    #[arg(long, default_value = "20s", value_parser = humantime::parse_duration)]
    duration: Duration,
    /// Wait this long before checks are counted. New instances are not checked at once
    #[arg(long, default_value = "10s", value_parser = humantime::parse_duration)]
    settle: Duration,
    /// Only accept connections on this port until the standard input ends. The command starts itself with this option
    #[arg(long, hide = true)]
    accept_on: Option<u16>,
}

/// Returns one run for the bare loop, and one for the node.
pub async fn run(session: &BenchSession, args: &ProbeWorkload) -> Result<Vec<RunResult>> {
    if let Some(port) = args.accept_on {
        accept(port).await?;
        return Ok(Vec::new());
    }
    ensure!(args.instances > 0 && !args.duration.is_zero(), "--instances and --duration must be above 0");
    let port = free_ports(1)?[0];
    let _listener = start_listener(port).await?;
    let (checks, node) = check(session, args, port).await?;
    ensure!(checks > 0, "the node made no checks");
    Ok(vec![connect(session, args, port, checks).await?, node])
}

/// Starts the process that accepts all connections.
async fn start_listener(port: u16) -> Result<ChildProcess> {
    let mut command = Command::new(this_program()?);
    command.args(["bench", "probe", "--accept-on", &port.to_string()]);
    let started = ChildProcess(command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn()?);
    let listens = async {
        while TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.is_err() {
            time::sleep(RETRY).await;
        }
    };
    time::timeout(START, listens).await.context("the listener did not start in time")?;
    Ok(started)
}

async fn accept(port: u16) -> Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await?;
    let accepting = async {
        loop {
            // A connection that was closed meanwhile is an error, and the next one is none.
            drop(listener.accept().await);
        }
    };
    // The standard input ends when the process that started this one ends, whatever the reason.
    let orphaned = spawn_blocking(|| std::io::stdin().read(&mut [0]));
    tokio::select! {
        () = accepting => {}
        _ = orphaned => {}
    }
    Ok(())
}

/// Has a node check the instances. Also returns how many checks it made.
async fn check(session: &BenchSession, args: &ProbeWorkload, port: u16) -> Result<(u64, RunResult)> {
    let (own, client) = session.with_node(1, TemporaryCluster::single(&[])?).await?;
    let all: Vec<ClientInstance> =
        (0..args.instances).map(|number| ClientInstance::checked(address(number), port)).collect();
    own.phase("registering", args.instances as u64);
    for (number, some) in all.chunks(BATCH).enumerate() {
        client.batch(&own.service(number), some).await?;
        own.progress.inc(some.len() as u64);
    }
    own.phase("checking", 0);
    time::sleep(args.settle).await;
    let mut caller = HttpCaller::new(&own, 0);
    let (meter, before) = (own.meter()?, ProbeTotals::read(&mut caller).await?);
    time::sleep(args.duration).await;
    let (usage, after) = (meter.read(), ProbeTotals::read(&mut caller).await?);
    let checks = after.passed - before.passed;
    let mut run = own.result(checks, &usage).headed("Roster".to_owned());
    run.figure("cpu_us_per_probe", per(usage.cpu.unwrap_or_default().as_secs_f64() * 1e6, checks as f64));
    run.count("other_results", after.other - before.other);
    Ok((checks, run))
}

/// Connects as often as the node did.
async fn connect(session: &BenchSession, args: &ProbeWorkload, port: u16, checks: u64) -> Result<RunResult> {
    session.phase("connecting", 0);
    let meter = session.meter()?;
    for number in (0..args.instances).cycle().take(usize::try_from(checks)?) {
        drop(TcpStream::connect((address(number), port)).await?);
    }
    let usage = meter.read();
    let mut run = RunResult::new("bare loop", checks, &usage, &session.tally).headed("bare loop".to_owned());
    run.figure("cpu_us_per_probe", per(usage.own_cpu.unwrap_or_default().as_secs_f64() * 1e6, checks as f64));
    Ok(run)
}

/// Each instance has its own address on this machine.
fn address(number: usize) -> Ipv4Addr {
    let [_, b, c, d] = u32::try_from(number + 2).unwrap_or(u32::MAX).to_be_bytes();
    Ipv4Addr::new(127, b, c, d)
}

/// Results of checks since the start of the node.
struct ProbeTotals {
    passed: u64,
    other: u64,
}

impl ProbeTotals {
    async fn read(caller: &mut HttpCaller) -> Result<Self> {
        let page = caller.call(message::metrics()).await?;
        let page = std::str::from_utf8(&page)?;
        let mut checks = Self { passed: 0, other: 0 };
        for line in page.lines().filter(|line| line.starts_with("roster_probes_total{")) {
            let count: u64 = line.rsplit(' ').next().context("a value")?.parse()?;
            let of = if line.contains("\"passed\"") { &mut checks.passed } else { &mut checks.other };
            *of += count;
        }
        Ok(checks)
    }
}
