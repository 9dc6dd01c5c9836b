//! `roster bench storm`: starts many clients at once, as after the restart of a whole data centre.
//!
//! Each client registers an instance, and meanwhile subscribes to other services. The costs are measured until every subscriber
//! has the complete list, and for some time after it. At the end all subscriptions are checked, instance by instance. The lists
//! come only from subscriptions and pushes: no client queries.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use parking_lot::Mutex;
use tokio::{sync::Barrier, task::JoinSet, time};

use super::{
    report::{Latencies, RunResult, latencies, per, record},
    session::BenchSession,
};
use crate::chaos::client::{
    CallCounters, CallError, ClientInstance, ListedInstance, ListedService, NacosClient, PushCallback,
};

const LOOK_EVERY: Duration = Duration::from_millis(10);

#[derive(clap::Args)]
pub struct StormWorkload {
    /// Number of clients that start at once. Each has one instance
    #[arg(long, default_value_t = 1000)]
    clients: usize,
    /// Number of services that they register in
    #[arg(long, default_value_t = 20)]
    services: usize,
    /// Number of subscriptions in total. They are spread over the clients
    #[arg(long, default_value_t = 1000)]
    subscribers: usize,
    /// Longest wait until every subscriber has the complete list
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    wait: Duration,
    /// How long to keep measuring after that, to include late pushes that change nothing
    #[arg(long, default_value = "2s", value_parser = humantime::parse_duration)]
    settle: Duration,
}

pub async fn run(session: &BenchSession, args: &StormWorkload) -> Result<RunResult> {
    ensure!(args.clients > 0 && args.services > 0, "--clients and --services must be at least 1");
    let per_client = args.subscribers.div_ceil(args.clients);
    ensure!(per_client <= args.services, "--subscribers must be at most --clients times --services");
    let watching: Vec<Arc<ClientViews>> =
        (0..args.clients).map(|client| Arc::new(ClientViews::new(session, args, client))).collect();
    let clients = session.connect_all(args.clients, |client| watching[client].push_handler(&session.tally)).await?;
    session.phase("storm", 0);
    let before = session.tally.counts();
    let meter = session.meter()?;
    let (started, clients, calls) = start(session, args, clients, &watching).await;
    let complete = settle_views(args, &watching, started).await;
    let views = complete.len() as u64;
    time::sleep(args.settle).await;
    let usage = meter.read();
    let counts = session.tally.counts().since(before);
    judge(session, args, &watching);
    drop(clients);
    let mut run = session.result((args.clients + args.subscribers) as u64, &usage).with_latencies(&calls);
    run.count("pushes", counts.pushes);
    run.count("pushed_bytes", counts.push_bytes);
    run.figure("push_bytes", per(counts.push_bytes as f64, counts.pushes as f64));
    run.count("complete_views", views);
    let mut times = latencies();
    for time in &complete {
        record(&mut times, *time);
    }
    run.percentiles("final_view", &times);
    if let Some(cpu) = usage.cpu {
        run.figure("server_cpu_us_per_push", per(cpu.as_secs_f64() * 1e6, counts.pushes as f64));
    }
    Ok(run)
}

/// The subscriptions of one client, by service name.
struct ClientViews {
    views: Mutex<HashMap<String, StormView>>,
}

struct StormView {
    service: usize,
    expected: usize,
    view: ListedService,
    complete_since: Option<Instant>,
}

impl ClientViews {
    /// Subscription s belongs to client s modulo `clients`. Each subscription of a client is to another service.
    fn new(session: &BenchSession, args: &StormWorkload, client: usize) -> Self {
        let own = (client..args.subscribers).step_by(args.clients).enumerate();
        let views = own.map(|(turn, _)| {
            let service = (client + 1 + turn) % args.services;
            let expected = publishers(args, service).count();
            (
                session.service(service),
                StormView { service, expected, view: ListedService::default(), complete_since: None },
            )
        });
        Self { views: Mutex::new(views.collect()) }
    }

    fn push_handler(self: &Arc<Self>, tally: &Arc<CallCounters>) -> PushCallback {
        let (watching, tally) = (Arc::clone(self), Arc::clone(tally));
        Arc::new(move |push| match push.view() {
            Ok(view) => watching.offer(view, push.arrived),
            Err(error) => tally.wrong(&format!("cannot parse a push: {error}")),
        })
    }

    fn offer(&self, offered: ListedService, at: Instant) {
        let mut views = self.views.lock();
        let Some(watched) = views.get_mut(offered.name.as_str()) else { return };
        if watched.view.accept(offered) {
            // Clients only add instances, so a list with all of them is final.
            let complete = watched.view.hosts.len() == watched.expected;
            watched.complete_since = complete.then(|| watched.complete_since.unwrap_or(at));
        }
    }
}

/// The clients that register in a service. Client c registers in service c modulo `services`.
fn publishers(args: &StormWorkload, service: usize) -> impl Iterator<Item = usize> {
    (service..args.clients).step_by(args.services)
}

fn instance(client: usize) -> ClientInstance {
    ClientInstance::new(client, 8080, 1)
}

async fn start(
    session: &BenchSession,
    args: &StormWorkload,
    clients: Vec<NacosClient>,
    watching: &[Arc<ClientViews>],
) -> (Instant, Vec<NacosClient>, Latencies) {
    let gate = Arc::new(Barrier::new(args.clients + 1));
    let mut starting = JoinSet::new();
    for (number, (client, watching)) in clients.into_iter().zip(watching).enumerate() {
        let (own, watching, gate) = (session.service(number % args.services), Arc::clone(watching), Arc::clone(&gate));
        let tally = Arc::clone(&session.tally);
        starting.spawn(async move {
            gate.wait().await;
            let (mut registering, mut subscribing) = (latencies(), latencies());
            let own_instance = instance(number);
            let register = timed(&mut registering, &tally, client.register(&own, &own_instance));
            let subscribe = subscribe_all(&client, &watching, &tally, &mut subscribing);
            tokio::join!(register, subscribe);
            (client, registering + subscribing)
        });
    }
    gate.wait().await;
    let started = Instant::now();
    let (clients, calls): (_, Vec<Latencies>) = starting.join_all().await.into_iter().unzip();
    (started, clients, calls.into_iter().sum())
}

async fn subscribe_all(client: &NacosClient, watching: &ClientViews, tally: &CallCounters, calls: &mut Latencies) {
    let names: Vec<String> = watching.views.lock().keys().cloned().collect();
    for name in names {
        if let Some(view) = timed(calls, tally, client.subscribe(&name)).await {
            watching.offer(view, Instant::now());
        }
    }
}

async fn timed<T>(
    calls: &mut Latencies,
    tally: &CallCounters,
    call: impl Future<Output = Result<T, CallError>>,
) -> Option<T> {
    let asked = Instant::now();
    let reply = call.await.inspect_err(|error| tally.failure(error)).ok()?;
    record(calls, asked.elapsed());
    Some(reply)
}

/// Waits until each list is complete, at most `--wait`. Returns how long after the start each one was complete.
async fn settle_views(args: &StormWorkload, watching: &[Arc<ClientViews>], started: Instant) -> Vec<Duration> {
    let until = started + args.wait;
    loop {
        let complete: Vec<Duration> = watching
            .iter()
            .flat_map(|client| client.views.lock().values().filter_map(|view| view.complete_since).collect::<Vec<_>>())
            .map(|since| since.saturating_duration_since(started))
            .collect();
        if complete.len() == args.subscribers || Instant::now() >= until {
            return complete;
        }
        time::sleep(LOOK_EVERY).await;
    }
}

/// Counts incomplete lists as lost pushes, and complete lists with other instances as wrong answers.
fn judge(session: &BenchSession, args: &StormWorkload, watching: &[Arc<ClientViews>]) {
    let expected: Vec<Vec<ListedInstance>> = (0..args.services)
        .map(|service| {
            let mut hosts: Vec<ListedInstance> =
                publishers(args, service).map(|client| instance(client).host()).collect();
            hosts.sort_unstable();
            hosts
        })
        .collect();
    for client in watching {
        for (name, watched) in client.views.lock().iter() {
            let (shown, wanted) = (watched.view.hosts.len(), watched.expected);
            if watched.complete_since.is_none() {
                session.tally.lost(&format!("{name}: a subscriber has {shown} of {wanted} instances in the end"));
            } else if watched.view.sorted_hosts() != expected[watched.service] {
                session.tally.wrong(&format!("{name}: the {shown} instances are not the ones that were registered"));
            }
        }
    }
}
