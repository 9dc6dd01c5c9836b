//! A node hangs for a while, for example because its machine was paused. No instance of a living
//! client is lost.

use std::time::Duration;

use roster_engine::distro::LeaseSettings;
use roster_model::{Sdk, limits::CLIENT_TIMEOUT_MILLIS};
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use crate::support::{
    Cluster, DEADLINE, MACHINE, Node, POLL_PAUSE, Poller, Ports, all_show, connect_to_all,
    register_all, same_hosts, subscribe_to_all,
};

/// How long the instances of the Rust SDK stay after their node is down.
const NODE_DOWN_LEASE: Duration = Duration::from_millis(LeaseSettings::DEFAULT.node.of(Sdk::Rust));
/// Longer than the lease of these clients, the failure detection, and the keep-alive of connections
/// between nodes.
const PAUSE: Duration = NODE_DOWN_LEASE.saturating_add(Duration::from_secs(20));
/// For how long the test checks that the resumed node does not take the others for dead. Longer
/// than the failure detection.
const WATCHED: Duration = Duration::from_secs(8);
/// For how long the instances must stay after that. Longer than a lease that the resumed node may
/// have started by mistake.
const AFTERWARDS: Duration = NODE_DOWN_LEASE.saturating_add(Duration::from_secs(5));

/// The instance of the client that stays connected to the paused node.
const STAYING_PORT: u16 = 999;

/// Checks that the resumed node never takes another one for dead.
async fn check_no_member_is_down(node: &Node, resumed: Instant) {
    while resumed.elapsed() < WATCHED {
        if let Some(seen) = node.cluster().await {
            let members = seen["peers"].as_array().expect("members");
            assert!(
                members.iter().all(|member| member["state"] != "down"),
                "{:?}: {seen}",
                resumed.elapsed()
            );
        }
        sleep(POLL_PAUSE).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "two minutes; run by make verify-all"]
async fn a_node_that_hangs_loses_no_instance_of_a_living_client() {
    let _shared = MACHINE.read().await;
    let cluster = Cluster::start().await;
    let clients = connect_to_all(&cluster, 2).await;
    let ports = register_all(&clients, "orders").await;
    let of_others: Ports = ports[..2].iter().flatten().copied().collect();
    let mut all: Ports = ports.into_iter().flatten().collect();
    // The SDK clients reconnect to another node meanwhile. This client does not.
    let staying = cluster.nodes[2].connect("Nacos-Rust-Client:0.8.3").await;
    staying.register("orders", STAYING_PORT).await;
    all.insert(STAYING_PORT);
    all_show(&cluster.all(), "orders", &all, DEADLINE).await;
    let watchers = subscribe_to_all(&clients, "orders", &all).await;

    let poller = Poller::start(&cluster, "orders", &of_others);
    cluster.nodes[2].signal(Signal::STOP);
    sleep(PAUSE).await;
    let meanwhile = cluster.nodes[0].ports("orders").await.expect("an answer");
    assert!(!meanwhile.contains(&STAYING_PORT), "its lease has ended");
    cluster.nodes[2].signal(Signal::CONT);
    let resumed = Instant::now();
    let whole = async {
        all_show(&cluster.all(), "orders", &all, DEADLINE).await;
        eprintln!(
            "all instances were on all nodes {:.2?} after the node resumed",
            resumed.elapsed()
        );
    };
    tokio::join!(check_no_member_is_down(&cluster.nodes[2], resumed), whole);
    let afterwards = Poller::start(&cluster, "orders", &all);
    sleep(AFTERWARDS).await;
    afterwards.never_lost();
    poller.never_lost();
    for watcher in &watchers {
        watcher.never_lost(&of_others);
    }
    same_hosts(&cluster.all(), "orders", DEADLINE).await;
    cluster.wait_until_whole().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "as long as a lease; run by make verify-all"]
async fn only_a_connection_that_ended_during_a_pause_leaves_a_lease() {
    const MOVING_PORT: u16 = 1;
    let _shared = MACHINE.read().await;
    let cluster = Cluster::start().await;
    let node = &cluster.nodes[2];
    let connect = async |port| {
        let client = node.connect("Nacos-Python-Client:v3.2.0").await;
        client.register("orders", port).await;
        client
    };
    let (moving, staying) = (connect(MOVING_PORT).await, connect(STAYING_PORT).await);
    all_show(
        &cluster.all(),
        "orders",
        &[MOVING_PORT, STAYING_PORT].into(),
        DEADLINE,
    )
    .await;

    node.signal(Signal::STOP);
    sleep(Duration::from_millis(CLIENT_TIMEOUT_MILLIS)).await;
    drop(moving);
    let resume = async {
        sleep(Duration::from_millis(CLIENT_TIMEOUT_MILLIS)).await;
        node.signal(Signal::CONT);
    };
    tokio::join!(staying.register("orders", STAYING_PORT), resume);
    // The write is only done when the client has answered the probe.
    drop(staying);
    all_show(&cluster.all(), "orders", &[MOVING_PORT].into(), DEADLINE).await;
    // For the client that moved, a paused node is like a lost node. So its instance gets the lease
    // for the loss of a node.
    let lease = Duration::from_millis(LeaseSettings::DEFAULT.node.of(Sdk::Python));
    all_show(
        &cluster.all(),
        "orders",
        &Ports::new(),
        lease + Duration::from_secs(15),
    )
    .await;
}
