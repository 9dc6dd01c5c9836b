//! `roster bench hold`: keeps idle connections open, with or without instances, and measures what
//! they cost the server.
//!
//! It reads the server's memory before the connections open, after that, after the registrations,
//! and after `--settle`.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use anyhow::{Context, Result, ensure};
use futures_util::{StreamExt, stream};
use roster_harness::client::{CallError, ClientInstance, NacosClient, ignore_pushes};
use roster_process::{ProcessStats, ResourceUsage};
use tokio::time;

use super::{
    report::{Latencies, RunResult, latencies, per, record},
    session::BenchSession,
};

const REGISTERING_CLIENTS: usize = 32;
const FIRST_PORT: u16 = 8080;
/// The most instances that one client may have in one service. They differ only in their ports.
const LARGEST_BATCH: usize = 50_000;

#[derive(clap::Args)]
pub struct HoldWorkload {
    /// Number of connections
    #[arg(long, default_value_t = 1000)]
    connections: usize,
    /// How long to keep the connections idle
    #[arg(long, default_value = "10s", value_parser = humantime::parse_duration)]
    duration: Duration,
    /// Number of instances that each connection registers first
    #[arg(long, default_value_t = 0)]
    instances_per_connection: usize,
    /// Number of services that the instances are spread over
    #[arg(long, default_value_t = 1000)]
    services: usize,
    /// Wait this long before memory is measured the last time and the idle time begins
    #[arg(long, default_value = "3s", value_parser = humantime::parse_duration)]
    settle: Duration,
    /// Query every service once before the idle time, so that lists which the server caches are
    /// counted too
    #[arg(long)]
    read: bool,
}

impl HoldWorkload {
    /// Rejects options that cannot work together.
    fn check(&self) -> Result<()> {
        ensure!(
            self.connections > 0 && self.services > 0,
            "--connections and --services must be at least 1"
        );
        let batch = self.instances_per_connection.div_ceil(self.services);
        ensure!(
            batch <= LARGEST_BATCH,
            "--services would leave {batch} instances of one connection to one service"
        );
        Ok(())
    }
}

/// Opens the connections, registers their instances, and leaves them idle. Reports the server's
/// memory after each step, and its idle CPU time.
pub async fn run(session: &BenchSession, args: &HoldWorkload) -> Result<RunResult> {
    args.check()?;
    let mut memory = ResidentMemory {
        empty: resident_bytes(session)?,
        ..ResidentMemory::default()
    };

    let clients = session
        .connect_all(args.connections, |_| ignore_pushes())
        .await?;
    memory.connected = resident_bytes(session)?;

    let meter = session.meter()?;
    let per_connection = args.instances_per_connection;
    let (clients, latencies) = publish(session, per_connection, args.services, clients).await?;
    let load_usage = meter.read();
    memory.loaded = load_usage.resident_after;
    if per_connection > 0 {
        spot_check(session, args, &clients).await?;
    }

    session.show_phase("settling", 0);
    time::sleep(args.settle).await;
    memory.settled = resident_bytes(session)?;

    if args.read {
        read_all(session, args, &clients).await?;
        memory.read = resident_bytes(session)?;
    }

    let idle_usage = measure_idle(session, args).await?;
    memory.held = idle_usage.resident_after;

    // Idle connections perform no operations. The latencies are those of the registrations.
    let mut run = session.result(0, &idle_usage).with_latencies(&latencies);
    report_memory(&mut run, args, &memory);
    report_loading_cost(&mut run, args, &load_usage);
    report_idle_cost(&mut run, args, &idle_usage);
    let longest_lock_hold = session.metric(0, "roster_lock_hold_max_seconds").await;
    run.count_if_known(
        "longest_lock_hold_us",
        longest_lock_hold.map(|seconds| (seconds * 1e6) as u64),
    );

    // Keep the connections open until here, because they are what is measured.
    drop(clients);
    Ok(run)
}

/// The resident memory of all servers. `None` if their process ids are unknown.
fn resident_bytes(session: &BenchSession) -> Result<Option<u64>> {
    let stats = ProcessStats::of(&session.target.pids)?;
    Ok(stats.map(|stats| stats.resident_bytes))
}

/// Resident memory in bytes after each phase.
#[derive(Default)]
struct ResidentMemory {
    empty: Option<u64>,
    connected: Option<u64>,
    loaded: Option<u64>,
    settled: Option<u64>,
    read: Option<u64>,
    held: Option<u64>,
}

/// Adds the memory figures to the result: the totals, and the growth per connection and per
/// instance.
fn report_memory(run: &mut RunResult, args: &HoldWorkload, bytes: &ResidentMemory) {
    let after_connecting = [("rss_bytes_per_connection", bytes.connected)];
    report_growth(run, bytes.empty, &after_connecting, args.connections);

    // Later growth is due to the instances, if there are any.
    let instances = args.connections * args.instances_per_connection;
    if instances == 0 {
        let readings = [
            ("rss_bytes_per_connection_settled", bytes.settled),
            ("rss_bytes_per_connection_held", bytes.held),
        ];
        report_growth(run, bytes.empty, &readings, args.connections);
    } else {
        let readings = [
            ("rss_bytes_per_instance_loaded", bytes.loaded),
            ("rss_bytes_per_instance_settled", bytes.settled),
            ("rss_bytes_per_instance_read", bytes.read),
        ];
        report_growth(run, bytes.connected, &readings, instances);
    }

    run.count_if_known("rss_bytes_empty", bytes.empty);
    run.count_if_known("rss_bytes_connected", bytes.connected);
    run.count_if_known("rss_bytes_loaded", bytes.loaded);
    run.count_if_known("rss_bytes_settled", bytes.settled);
}

/// Adds the growth from `base` to each named reading that was taken, divided by `count`.
fn report_growth(
    run: &mut RunResult,
    base: Option<u64>,
    readings: &[(&str, Option<u64>)],
    count: usize,
) {
    let Some(base) = base else { return };
    for &(name, reading) in readings {
        if let Some(bytes) = reading {
            run.figure(name, (bytes as f64 - base as f64) / count as f64);
        }
    }
}

/// Adds the CPU time that the idle connections took, if it was measured.
fn report_idle_cost(run: &mut RunResult, args: &HoldWorkload, usage: &ResourceUsage) {
    let Some(cpu) = usage.cpu else { return };
    let per_second = per(cpu.as_secs_f64() * 1e6, usage.elapsed.as_secs_f64());
    run.figure("idle_cpu_us_per_second", per_second);
    run.figure(
        "idle_cpu_us_per_connection_second",
        per_second / args.connections as f64,
    );
}

/// Adds the numbers of connections and instances to the result, and the time and CPU that the
/// registrations took.
fn report_loading_cost(run: &mut RunResult, args: &HoldWorkload, load: &ResourceUsage) {
    run.count("connections", args.connections as u64);
    let instances = args.connections * args.instances_per_connection;
    if instances == 0 {
        return;
    }
    run.count("instances", instances as u64);
    run.figure("load_seconds", load.elapsed.as_secs_f64());
    run.figure(
        "load_instances_per_second",
        per(instances as f64, load.elapsed.as_secs_f64()),
    );
    if let Some(cpu) = load.cpu {
        run.figure(
            "load_cpu_us_per_instance",
            cpu.as_secs_f64() * 1e6 / instances as f64,
        );
    }
}

/// Idles for `--duration`, and returns the resources used in that time.
async fn measure_idle(session: &BenchSession, args: &HoldWorkload) -> Result<ResourceUsage> {
    session.show_phase("holding", args.duration.as_secs());
    let meter = session.meter()?;
    let until = time::Instant::now() + args.duration;
    while time::Instant::now() < until {
        time::sleep_until(until.min(time::Instant::now() + Duration::from_secs(1))).await;
        session.progress.inc(1);
    }
    Ok(meter.read())
}

/// Has each client register `per_connection` instances, spread over `services` services, with
/// several clients at a time. Returns the clients, in any order, and the latencies. Fails at the
/// first error.
pub(crate) async fn publish(
    session: &BenchSession,
    per_connection: usize,
    services: usize,
    clients: Vec<NacosClient>,
) -> Result<(Vec<NacosClient>, Latencies)> {
    let names = session.services(services);
    session.show_phase("registering", clients.len() as u64);

    let mut running = stream::iter(clients)
        .enumerate()
        .map(|(number, client)| {
            let share = instances_by_service(number, per_connection, services);
            tokio::spawn(publish_share(client, number, share, Arc::clone(&names)))
        })
        .buffer_unordered(REGISTERING_CLIENTS);

    let mut registered = Vec::new();
    let mut all_latencies = latencies();
    while let Some(finished) = running.next().await {
        let (client, client_latencies) = finished.context("a registering task panicked")??;
        all_latencies += client_latencies;
        registered.push(client);
        session.progress.inc(1);
    }
    Ok((registered, all_latencies))
}

/// The number of instances of a connection, by service. Instance k belongs to service k modulo
/// `services`, and each connection gets the next `per_connection` instances.
fn instances_by_service(
    connection: usize,
    per_connection: usize,
    services: usize,
) -> BTreeMap<usize, usize> {
    let mut share = BTreeMap::new();
    for number in connection * per_connection..(connection + 1) * per_connection {
        *share.entry(number % services).or_insert(0) += 1;
    }
    share
}

/// Registers the instances of client `number`, with one call per service. `share` maps an index of
/// `names` to a number of instances. Returns the client and the latencies.
async fn publish_share(
    client: NacosClient,
    number: usize,
    share: BTreeMap<usize, usize>,
    names: Arc<Vec<String>>,
) -> Result<(NacosClient, Latencies), CallError> {
    let mut own = latencies();
    for (service, count) in share {
        let instances: Vec<ClientInstance> = (FIRST_PORT..=u16::MAX)
            .take(count)
            .map(|port| ClientInstance::new(number, port, 1))
            .collect();
        let asked = std::time::Instant::now();
        client.publish(&names[service], &instances).await?;
        record(&mut own, asked.elapsed());
    }
    Ok((client, own))
}

/// Waits until the first service lists all its instances, to notice a server that confirms
/// registrations and forgets them. Fails after the session's timeout.
async fn spot_check(
    session: &BenchSession,
    args: &HoldWorkload,
    clients: &[NacosClient],
) -> Result<()> {
    let instances = args.connections * args.instances_per_connection;
    let expected =
        instances / args.services + usize::from(!instances.is_multiple_of(args.services));
    let client = clients.first().context("no client is left to ask")?;
    session
        .wait_for_list(client, &session.service(0), expected)
        .await
}

/// Queries each service once, so that the lists which the server caches count in its memory.
async fn read_all(
    session: &BenchSession,
    args: &HoldWorkload,
    clients: &[NacosClient],
) -> Result<()> {
    let client = clients.first().context("no client is left to read")?;
    session.show_phase("reading", args.services as u64);
    for service in 0..args.services {
        client.query(&session.service(service)).await?;
        session.progress.inc(1);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_equal_on_both_sides() {
        let mut by_service = BTreeMap::new();
        for connection in 0..20 {
            let share = instances_by_service(connection, 100, 200);
            assert_eq!(share.values().sum::<usize>(), 100);
            assert!(share.values().all(|count| *count == 1));
            for (service, count) in share {
                *by_service.entry(service).or_insert(0) += count;
            }
        }
        assert_eq!(by_service.len(), 200);
        assert!(by_service.values().all(|count| *count == 10));
    }

    #[test]
    fn a_small_number_of_services_makes_batches() {
        assert_eq!(
            instances_by_service(0, 5, 2),
            BTreeMap::from([(0, 3), (1, 2)])
        );
        assert_eq!(
            instances_by_service(1, 5, 2),
            BTreeMap::from([(0, 2), (1, 3)])
        );
    }
}
