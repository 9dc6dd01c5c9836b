//! A rolling restart while clients register and deregister all the time.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use nacos_sdk::api::naming::NamingService;
use tokio::{
    task::JoinSet,
    time::{Instant, interval, sleep, timeout},
};

use crate::support::{
    Cluster, DEADLINE, MACHINE, Poller, Ports, all_show, client, connect_to_all, instance,
    register_all, same_hosts, subscribe_to_all,
};

const CHURNERS: usize = 5;
/// Pause of each churner between two changes. Together they make 50 changes per second.
const CHURN_PAUSE: Duration = Duration::from_millis(100);
/// Services that each churner uses in turn.
const SERVICES: usize = 10;
/// Calls of this SDK hang forever if there is no answer.
const CALL: Duration = Duration::from_secs(5);
/// How long a client of this SDK needs to register again: up to 5 s until it notices, 2 s pause,
/// attempts, and a check every 3 s.
const RECONNECT: Duration = Duration::from_secs(15);

/// The registered port of each service, if any.
type Published = BTreeMap<String, Option<u16>>;

/// Registers and deregisters until `stop` is set. Repeats each change until it is acknowledged.
async fn churn(
    client: NamingService,
    number: usize,
    stop: Arc<AtomicBool>,
    done: Arc<AtomicUsize>,
) -> Published {
    let mut published = Published::new();
    let mut ticker = interval(CHURN_PAUSE);
    let mut step = 0;
    while !stop.load(Relaxed) {
        ticker.tick().await;
        let service = format!("churn-{number}-{}", step % SERVICES);
        let published_now = published.get(&service).copied().flatten();
        let port = 1_000 + (step % 50_000) as u16;
        loop {
            let change = async {
                match published_now {
                    Some(port) => {
                        client
                            .deregister_instance(service.clone(), None, instance(port))
                            .await
                    }
                    None => {
                        client
                            .register_instance(service.clone(), None, instance(port))
                            .await
                    }
                }
            };
            if matches!(timeout(CALL, change).await, Ok(Ok(()))) {
                break;
            }
            sleep(CHURN_PAUSE).await;
        }
        published.insert(service, published_now.is_none().then_some(port));
        done.fetch_add(1, Relaxed);
        step += 1;
    }
    // The client must stay alive, because the SDK registers the instances again after it
    // reconnects.
    std::mem::forget(client);
    published
}

/// Restarts the nodes one after the other, with a pause after each.
async fn restart_each(cluster: &mut Cluster, pause: Duration) {
    for index in 0..3 {
        let began = Instant::now();
        cluster.nodes[index].stop().await;
        let stopped = began.elapsed();
        cluster.nodes[index].start_again();
        cluster.nodes[index].wait_until_ready().await;
        let ready = began.elapsed();
        cluster.wait_until_whole().await;
        let whole = began.elapsed();
        eprintln!(
            "node {index} had stopped after {stopped:.2?}, was ready after {ready:.2?}, all \
             linked {whole:.2?}"
        );
        sleep(pause).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a minute; run by make verify-all"]
async fn a_rolling_restart_loses_no_instance() {
    let _shared = MACHINE.read().await;
    let mut cluster = Cluster::start().await;
    let clients = connect_to_all(&cluster, 2).await;
    let steady: Ports = register_all(&clients, "steady")
        .await
        .into_iter()
        .flatten()
        .collect();
    all_show(&cluster.all(), "steady", &steady, DEADLINE).await;
    let watchers = subscribe_to_all(&clients, "steady", &steady).await;

    let (stop, done) = (
        Arc::new(AtomicBool::new(false)),
        Arc::new(AtomicUsize::new(0)),
    );
    let mut churners = JoinSet::new();
    for number in 0..CHURNERS {
        churners.spawn(churn(
            client(&cluster.addresses()).await,
            number,
            stop.clone(),
            done.clone(),
        ));
    }
    let poller = Poller::start(&cluster, "steady", &steady);
    let began = Instant::now();
    // Without a pause, so that some clients are still reconnecting at the next restart. Then with a
    // pause in which all reconnect.
    restart_each(&mut cluster, Duration::ZERO).await;
    restart_each(&mut cluster, RECONNECT).await;
    stop.store(true, Relaxed);
    let changes = done.load(Relaxed) as f64 / began.elapsed().as_secs_f64();
    eprintln!("{changes:.0} changes a second were acknowledged all the while");
    let published = churners.join_all().await;

    for node in &cluster.nodes {
        assert!(
            !node.log().contains("not all members know"),
            "{} stopped before the others had its data",
            node.address
        );
    }
    let gaps = poller.gaps();
    gaps.iter().for_each(|gap| eprintln!("{gap}"));
    assert!(
        gaps.iter()
            .all(|gap| gap.lasted <= RECONNECT && gap.missing.len() < steady.len()),
        "see above"
    );
    for watcher in &watchers {
        assert!(
            watcher
                .lists()
                .iter()
                .skip_while(|list| list.is_empty())
                .all(|list| !list.is_empty())
        );
    }
    all_show(&cluster.all(), "steady", &steady, DEADLINE).await;
    for (service, port) in published.iter().flatten() {
        let ports: Ports = port.iter().copied().collect();
        all_show(&cluster.all(), service, &ports, DEADLINE).await;
        same_hosts(&cluster.all(), service, DEADLINE).await;
    }
}
