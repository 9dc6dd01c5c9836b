//! A node is killed. Clients that reconnect to another node stay in all lists. The others are
//! removed after their leases.

use std::time::Duration;

use tokio::time::Instant;

use crate::support::{
    CONFIRMATION, Cluster, NodeProcess, Poller, Ports, TIMEOUT_FACTOR, all_show, connect_to_all,
    register_all, subscribe_to_all, until,
};

/// SDKs as they name themselves, with their leases in seconds (`engine/distro/lease.rs`).
const LOST_CLIENTS: [(&str, u64); 2] = [
    ("Nacos-Go-Client:v2.3.5", 20),
    ("Nacos-Java-Client:v2.5.1", 30),
];
/// How long a client of the Rust SDK may need to reconnect and register again.
const RECONNECT: Duration = Duration::from_secs(20);

/// Waits until no node shows this instance. Returns how long that took on the first node and on the
/// last one.
async fn wait_until_removed(
    nodes: &[NodeProcess],
    port: u16,
    killed: Instant,
    within: Duration,
) -> (Duration, Duration) {
    let mut took = Vec::new();
    let mut left: Vec<&NodeProcess> = nodes.iter().collect();
    until(&format!("instance {port} is removed"), within, async || {
        let mut still = Vec::new();
        for node in left.drain(..) {
            match node.ports("lost").await {
                Some(ports) if !ports.contains(&port) => took.push(killed.elapsed()),
                _ => still.push(node),
            }
        }
        left = still;
        left.is_empty().then_some(())
    })
    .await;
    (took[0], took[took.len() - 1])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_that_reconnect_stay_listed_and_others_are_removed_after_their_lease() {
    let mut cluster = Cluster::start().await;
    let clients = connect_to_all(&cluster, 2).await;
    let living: Ports = register_all(&clients, "orders")
        .await
        .into_iter()
        .flatten()
        .collect();
    let watchers = subscribe_to_all(&clients[..2], "orders", &living).await;
    let mut lost = Vec::new();
    for (number, (agent, _)) in LOST_CLIENTS.iter().enumerate() {
        let raw = cluster.nodes[2].connect(agent).await;
        raw.register("lost", number as u16 + 1).await;
        lost.push(raw);
    }
    let all: usize = clients.iter().map(Vec::len).sum();
    all_show(&cluster.all(), "orders", &living, RECONNECT).await;
    all_show(&cluster.all(), "lost", &Ports::from([1, 2]), RECONNECT).await;

    let poller = Poller::start(&cluster, "orders", &living);
    let killed = Instant::now();
    cluster.nodes[2].kill();
    drop(lost);
    let mut left = cluster.nodes;
    left.truncate(2);
    let back = async {
        until(
            "all clients have reconnected",
            RECONNECT * TIMEOUT_FACTOR,
            async || {
                (left[0].connections().await + left[1].connections().await >= all).then_some(())
            },
        )
        .await;
        eprintln!(
            "clients of the killed node were connected again after {:.1?}",
            killed.elapsed()
        );
    };
    let expire = async {
        for (number, (agent, lease)) in LOST_CLIENTS.iter().enumerate() {
            let lease = Duration::from_secs(*lease);
            let (first, last) = wait_until_removed(
                &left,
                number as u16 + 1,
                killed,
                (CONFIRMATION + lease) * TIMEOUT_FACTOR,
            )
            .await;
            eprintln!(
                "instances of {agent} were gone between {first:.1?} and {last:.1?} after the kill"
            );
            assert!(
                first >= lease,
                "{agent}: gone after {first:?}, before its lease ended"
            );
        }
    };
    tokio::join!(back, expire);
    poller.never_lost();
    for watcher in &watchers {
        watcher.never_lost(&living);
    }
    let left: Vec<&NodeProcess> = left.iter().collect();
    all_show(&left, "orders", &living, RECONNECT).await;
}
