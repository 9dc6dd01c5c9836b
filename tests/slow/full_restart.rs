//! All nodes are killed at once and restarted. No subscriber gets an empty list.

use std::{fs, time::Duration};

use tokio::time::{Instant, sleep};

use crate::support::{
    Cluster, DEADLINE, FakeSdk, MACHINE, Poller, Ports, all_show, connect_to_all, eventually,
    register, register_all, same_hosts, subscribe_to_all, until,
};

/// Longer than the leases of the restored instances.
const AFTERWARDS: Duration = Duration::from_secs(35);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a minute; run by make verify-all"]
async fn no_list_is_empty_after_all_nodes_were_killed_and_restarted() {
    let _shared = MACHINE.read().await;
    let mut cluster = Cluster::start().await;
    let clients = connect_to_all(&cluster, 2).await;
    let all: Ports = register_all(&clients, "orders")
        .await
        .into_iter()
        .flatten()
        .collect();
    let watchers = subscribe_to_all(&clients, "orders", &all).await;
    for (index, clients) in clients.iter().enumerate() {
        // Registered last. So if it is on disk, everything else is too.
        register(&clients[0], &format!("marker-{index}"), 1).await;
    }
    all_show(&cluster.all(), "orders", &all, DEADLINE).await;
    for (index, node) in cluster.nodes.iter().enumerate() {
        let marker = format!("marker-{index}").into_bytes();
        let stored = || fs::read(node.launch.data.join("publications")).unwrap_or_default();
        let is_stored = || {
            stored()
                .windows(marker.len())
                .any(|window| window == marker)
        };
        eventually("the publications are on disk", async || is_stored()).await;
    }

    cluster.nodes.iter_mut().for_each(|node| node.kill());
    let poller = Poller::start(&cluster, "orders", &all);
    let started = Instant::now();
    cluster.nodes.iter_mut().for_each(|node| node.start_again());
    let mut raw = Vec::new();
    for node in &cluster.nodes {
        let connected = async || {
            FakeSdk::connect(node.launch.port, "Nacos-Rust-Client:0.8.3")
                .await
                .ok()
        };
        let subscriber = until("a subscriber connects", DEADLINE, connected).await;
        let first = subscriber.subscribe("orders").await;
        assert_eq!(first, all, "the first list of {}", node.address);
        raw.push(subscriber);
    }
    eprintln!(
        "all three served {:.2?} after their start",
        started.elapsed()
    );
    sleep(AFTERWARDS).await;
    let gaps = poller.gaps();
    gaps.iter().for_each(|gap| eprintln!("{gap}"));
    assert!(gaps.is_empty(), "see above");
    let pushed = raw.iter().map(FakeSdk::lists);
    let told = watchers.iter().map(|watcher| {
        watcher
            .lists()
            .into_iter()
            .skip_while(Ports::is_empty)
            .collect()
    });
    for lists in pushed
        .chain(told)
        .filter(|lists: &Vec<Ports>| !lists.is_empty())
    {
        assert!(lists.iter().all(|list| !list.is_empty()), "{lists:?}");
        assert_eq!(lists.last(), Some(&all));
    }
    all_show(&cluster.all(), "orders", &all, DEADLINE).await;
    same_hosts(&cluster.all(), "orders", DEADLINE).await;
}
