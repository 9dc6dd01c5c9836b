//! `roster bench config`: changes a config and an instance in turn, and measures when each client is told.
//!
//! Each client subscribes to the service and listens to the config. The list of the service has about as many bytes as the
//! config. The time begins when the publisher gets its response. The report also has the memory of the configs and their
//! listeners, if the process id of the server is given.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use tokio::{task::JoinSet, time};

use super::{
    push::{Inbox, quiet},
    report::{Latencies, RunResult, latencies, record},
    session::BenchSession,
};
use crate::chaos::client::{ClientInstance, NacosClient, ReceivedPush};

/// About the bytes of one instance in a list.
const HOST_BYTES: usize = 320;

#[derive(clap::Args)]
pub struct ConfigWorkload {
    /// Number of connections that subscribe to the service and listen to the config
    #[arg(long, default_value_t = 1_000)]
    listeners: usize,
    /// Number of configs that each connection listens to
    #[arg(long, default_value_t = 5)]
    listened: usize,
    /// Number of configs
    #[arg(long, default_value_t = 10_000)]
    configs: usize,
    /// Bytes of one config
    #[arg(long, default_value_t = 2_048)]
    bytes: usize,
    /// Number of changes of each kind, one after the other
    #[arg(long, default_value_t = 30)]
    rounds: u64,
    /// Pause before each change. It must be longer than the server waits to merge changes
    #[arg(long, default_value = "300ms", value_parser = humantime::parse_duration)]
    pause: Duration,
    /// A push that takes longer counts as lost
    #[arg(long, default_value = "5s", value_parser = humantime::parse_duration)]
    wait: Duration,
}

/// Lines of properties with usual words and random numbers. They compress about as well as real configs.
pub(super) fn content(bytes: usize, seed: u64) -> String {
    const WORDS: &str = "spring datasource redis kafka timeout enabled url pool max min idle retry host port user logging level \
                         cache size order payment client server";
    let (words, mut random, mut text) =
        (Vec::from_iter(WORDS.split(' ')), fastrand::Rng::with_seed(seed), String::new());
    while text.len() < bytes {
        let (name, digits) = ([(); 3].map(|()| words[random.usize(..words.len())]).join("."), random.u32(1..9));
        text += &format!("{name}={}\n", random.u32(..10_u32.pow(digits)));
    }
    text.truncate(bytes);
    text
}

/// Returns one run for the changes of the service, and one for those of the config.
pub async fn run(session: &BenchSession, args: &ConfigWorkload) -> Result<Vec<RunResult>> {
    ensure!(args.listeners > 0 && args.configs >= args.listened && args.listened > 0, "there is nothing to listen to");
    let publisher = session.connect().await?;
    let inbox = Arc::new(Inbox::default());
    let clients = session.connect_all(args.listeners, |number| inbox.push_handler(number)).await?;
    let memory = session.meter()?;
    session.phase("configs", args.configs as u64);
    for number in 0..args.configs {
        publisher.publish_config(&session.service(number), &content(args.bytes, number as u64)).await?;
        session.progress.inc(1);
    }
    let service = session.service(0);
    let clients = listen(session, args, clients, &service).await?;
    quiet(session).await?;
    let memory = memory.read();

    let instances: Vec<ClientInstance> =
        (1..(args.bytes / HOST_BYTES).max(1)).map(|number| ClientInstance::new(number, 8080, 0)).collect();
    clients[0].batch(&service, &instances).await?;
    let mut runs = Vec::new();
    let mut times = [latencies(), latencies()];
    session.phase("rounds", args.rounds);
    let meter = session.meter()?;
    for round in 1..=args.rounds {
        for (kind, times) in times.iter_mut().enumerate() {
            time::sleep(args.pause).await;
            inbox.clear();
            if kind == 0 {
                publisher.register(&service, &ClientInstance::new(0, 8080, round)).await?;
            } else {
                publisher.publish_config(&service, &content(args.bytes, round)).await?;
            }
            told(session, args, &inbox, kind == 1, times).await;
        }
        session.progress.inc(1);
    }
    let usage = meter.read();
    for (name, times) in ["service", "config"].into_iter().zip(&times) {
        let run = session.result(args.rounds, &usage);
        runs.push(run.with_latencies(times).headed(name.to_owned()));
    }
    if let (Some(before), Some(after)) = (memory.resident_before, memory.resident_after) {
        runs[0].count("configs_and_listeners_rss_bytes", after.saturating_sub(before));
    }
    Ok(runs)
}

/// Subscribes each client to the service, and has it listen to some configs.
async fn listen(
    session: &BenchSession,
    args: &ConfigWorkload,
    clients: Vec<NacosClient>,
    service: &str,
) -> Result<Vec<NacosClient>> {
    let mut tasks = JoinSet::new();
    for (number, client) in clients.into_iter().enumerate() {
        let others = (1..args.listened).map(|other| 1 + (number * args.listened + other) % (args.configs - 1).max(1));
        let configs: Vec<String> = [0].into_iter().chain(others).map(|number| session.service(number)).collect();
        let service = service.to_owned();
        tasks.spawn(async move {
            client.subscribe(&service).await?;
            client.listen(&configs).await?;
            Ok::<_, anyhow::Error>(client)
        });
    }
    tasks.join_all().await.into_iter().collect()
}

/// Waits until all clients are told of the last change, and records how long it took.
async fn told(session: &BenchSession, args: &ConfigWorkload, inbox: &Inbox, of_config: bool, times: &mut Latencies) {
    let replied = Instant::now();
    let is_awaited = |push: &ReceivedPush| (push.kind == "ConfigChangeNotifyRequest") == of_config;
    let arrivals = inbox.arrivals(args.listeners, replied + args.wait, &is_awaited).await;
    for (client, arrived) in arrivals.into_iter().enumerate() {
        if arrived.is_none() {
            session.tally.lost(&format!("client {client} was not told within {:?}", args.wait));
        }
        record(times, arrived.map_or(args.wait, |arrived| arrived - replied));
    }
}
