//! `roster bench churn`: clients register, deregister, subscribe, unsubscribe and reconnect at random.
//!
//! Each client records what it has published. When all clients have stopped, each open subscription and a query of each service
//! are compared with these records, instance by instance. A service is left out if a change of it failed: nobody knows whether
//! the server did the change, and the failure is already counted.

mod actor;

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use tokio::{task::JoinSet, time};

use self::actor::{ActorViews, ChurnActor};
use super::{
    report::{RunResult, latencies},
    session::BenchSession,
};
use crate::chaos::client::ListedInstance;

const COMPARE_EVERY: Duration = Duration::from_millis(50);

#[derive(clap::Args)]
pub struct ChurnWorkload {
    /// Number of connections
    #[arg(long, default_value_t = 32)]
    connections: usize,
    /// Number of services that the connections change
    #[arg(long, default_value_t = 200)]
    services: usize,
    /// How long the clients make changes
    #[arg(long, default_value = "10s", value_parser = humantime::parse_duration)]
    duration: Duration,
    /// Pause of each connection after each change
    #[arg(long, default_value = "0s", value_parser = humantime::parse_duration)]
    pause: Duration,
    /// How many of 1000 actions are reconnects
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u16).range(0..=1000))]
    reconnects: u16,
    /// Longest wait until subscribers and queries show the final state
    #[arg(long, default_value = "10s", value_parser = humantime::parse_duration)]
    wait: Duration,
    /// Seed of the random actions. The same seed gives each connection the same actions
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// The instances that each service must have, sorted like `ListedService::sorted_hosts`. Services with a failed change are absent.
type PublishedLists = BTreeMap<usize, Vec<ListedInstance>>;

pub async fn run(session: &BenchSession, args: &ChurnWorkload) -> Result<RunResult> {
    ensure!(args.connections > 0 && args.services > 0, "--connections and --services must be at least 1");
    let names = session.services(args.services);
    let views: Vec<Arc<ActorViews>> = (0..args.connections).map(|_| Arc::default()).collect();
    let clients = session.connect_all(args.connections, |index| views[index].push_handler(&session.tally)).await?;
    session.phase("acting", 0);
    let before = session.tally.counts();
    let meter = session.meter()?;
    let until = Instant::now() + args.duration;
    let mut acting = JoinSet::new();
    for (number, (client, views)) in clients.into_iter().zip(views).enumerate() {
        acting.spawn(ChurnActor::new(session, args, number, &names, client, views).act(until, args.pause));
    }
    let actors = acting.join_all().await;
    let all = actors.iter().fold(latencies(), |all, actor| all + &actor.latencies);
    let usage = meter.read();
    let stopped = Instant::now();
    let truth = truth(&actors, names.len());
    let (compared, late) = converge(session, args, &actors, &names, &truth).await;
    let converged = stopped.elapsed();
    verify(session, &actors, &names, &truth, stopped + args.wait).await?;
    let counts = session.tally.counts().since(before);
    let mut run = session.result(all.len(), &usage).with_rate().with_latencies(&all);
    run.count("pushes", counts.pushes);
    run.count("pushed_bytes", counts.push_bytes);
    run.count("reconnections", actors.iter().map(|actor| actor.reconnections).sum());
    run.count("pushes_not_newer", actors.iter().map(|actor| actor.views.not_newer()).sum());
    run.count("subscriptions_compared", compared);
    run.count("mismatched_views", late);
    run.count("services_unknown_after_faults", (names.len() - truth.len()) as u64);
    if late == 0 {
        run.figure("converged_us", converged.as_secs_f64() * 1e6);
    }
    Ok(run)
}

fn truth(actors: &[ChurnActor], services: usize) -> PublishedLists {
    let known = (0..services).filter(|service| actors.iter().all(|actor| !actor.unknown.contains(service)));
    let hosts = |service: usize| {
        let mut hosts: Vec<_> =
            actors.iter().filter_map(|actor| actor.published.get(&service)).flatten().cloned().collect();
        hosts.sort_unstable();
        (service, hosts)
    };
    known.map(hosts).collect()
}

/// Waits until every subscription shows the published instances, and counts each one that never does as a lost push.
/// Returns how many subscriptions were compared, and how many of them were wrong.
async fn converge(
    session: &BenchSession,
    args: &ChurnWorkload,
    actors: &[ChurnActor],
    names: &[String],
    truth: &PublishedLists,
) -> (u64, u64) {
    let mut open: Vec<(&ChurnActor, usize)> = actors
        .iter()
        .flat_map(|actor| actor.subscribed.iter().map(move |service| (actor, *service)))
        .filter(|(_, service)| truth.contains_key(service))
        .collect();
    let compared = open.len() as u64;
    session.phase("comparing", compared);
    let until = Instant::now() + args.wait;
    loop {
        open.retain(|(actor, service)| actor.views.hosts(&names[*service]).as_ref() != Some(&truth[service]));
        if open.is_empty() || Instant::now() >= until {
            break;
        }
        time::sleep(COMPARE_EVERY).await;
    }
    for (actor, service) in &open {
        let expected = truth[service].len();
        let shown = actor.views.hosts(&names[*service]).map_or(0, |hosts| hosts.len());
        session.tally.lost(&format!(
            "{}: client {} has a wrong list in the end ({shown} instances, {expected} published)",
            names[*service], actor.number
        ));
    }
    (compared, open.len() as u64)
}

/// Queries all services. Each query is repeated until the answer is right or the time is up, because the Java server updates
/// what queries read only after its pushes.
async fn verify(
    session: &BenchSession,
    actors: &[ChurnActor],
    names: &[String],
    truth: &PublishedLists,
    until: Instant,
) -> Result<()> {
    let client = &actors.first().context("no client is left to ask")?.client;
    let mut pending: Vec<usize> = truth.keys().copied().collect();
    session.phase("asking", pending.len() as u64);
    loop {
        let last = Instant::now() >= until;
        let mut again = Vec::new();
        for service in pending {
            let expected = truth[&service].as_slice();
            match client.query(&names[service]).await {
                Ok(view) if view.sorted_hosts() == expected => session.progress.inc(1),
                Ok(_) if !last => again.push(service),
                Ok(view) => {
                    let (name, shown) = (&names[service], view.hosts.len());
                    session.tally.wrong(&format!("{name}: {shown} instances shown, {} published", expected.len()));
                }
                Err(error) => session.tally.failure(&error),
            }
        }
        if again.is_empty() {
            return Ok(());
        }
        pending = again;
        time::sleep(COMPARE_EVERY).await;
    }
}
