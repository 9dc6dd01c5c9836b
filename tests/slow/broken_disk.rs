//! The disk of a node is full, or its syncs fail. The node leaves the Raft group, and everything
//! else works. No acknowledged write is lost. After the disk is repaired and the node restarted, it
//! has all data again. A disk that hangs needs no restart.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use roster_chaos::shim::{self, ShimFault};
use tokio::task::JoinSet;

use crate::support::{
    Cluster, DEADLINE, LONG_WRITE_TIMEOUT, NodeProcess, Ports, WriteOutcome, all_show, config,
    eventually, group, has_config, leader, metric, publish, publish_with_retries, put, put_done,
    random_text, read, same_state, until,
};

const SERVICE: &str = "ledger";
/// The fault of each round, and whether it hits the leader.
const ROUNDS: [(ShimFault, bool); 4] = [
    (ShimFault::Full, false),
    (ShimFault::Sync, true),
    (ShimFault::Sync, false),
    (ShimFault::Full, true),
];
/// Callers that write in parallel. Each has its own instance.
const CALLERS: u16 = 4;
/// Minimum number of writes by each caller while the disk is broken.
const EACH: u64 = 50;

/// Callers that write through the two nodes with working disks.
struct Callers {
    stop: Arc<AtomicBool>,
    running: JoinSet<(u16, u64)>,
}

impl Callers {
    fn start(nodes: [&NodeProcess; 2], from: u64) -> Self {
        let (stop, mut running) = (Arc::<AtomicBool>::default(), JoinSet::new());
        for port in 1..=CALLERS {
            let (node, stop) = (nodes[usize::from(port) % 2].address.clone(), stop.clone());
            running.spawn(async move {
                let mut version = from;
                while !stop.load(Relaxed) || version < from + EACH {
                    let outcome = put(&node, SERVICE, port, version + 1).await;
                    assert_eq!(outcome, WriteOutcome::Done, "version {version} at {node}");
                    version += 1;
                }
                (port, version)
            });
        }
        Self { stop, running }
    }

    /// Stops the callers. Returns the last acknowledged version of each.
    async fn end(self) -> Vec<(u16, u64)> {
        self.stop.store(true, Relaxed);
        self.running.join_all().await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "half a minute; run by make verify-all"]
async fn a_broken_disk_only_takes_the_vote_of_its_own_node() {
    let dir = tempfile::tempdir().expect("a directory");
    let shim = shim::install(dir.path()).expect("a library");
    let mut cluster = Cluster::launch_with(&[LONG_WRITE_TIMEOUT; 3], Some(&shim));
    cluster.wait_until_whole().await;
    let mut from = 0;
    for (round, (how, leads)) in ROUNDS.iter().enumerate() {
        let led = leader(&cluster.nodes).await;
        let index = if *leads { led } else { (led + 1) % 3 };
        let others = [
            &cluster.nodes[(index + 1) % 3],
            &cluster.nodes[(index + 2) % 3],
        ];
        let broken = &cluster.nodes[index];
        for port in 1..=CALLERS {
            put_done(broken, SERVICE, port, from + 1).await;
        }
        let before = group(broken).await.expect("answers");
        let callers = Callers::start(others, from + 1);
        broken.start_fault(*how);

        // The node reports its broken disk, and forwards persistent writes.
        let why = until("the node reports its broken disk", DEADLINE, async || {
            let raft = group(broken).await?;
            (raft["state"] == "broken")
                .then(|| raft["message"].as_str().expect("a reason").to_owned())
        })
        .await;
        assert!(why.contains("raft"), "{why}");
        println!("{}: {why}", broken.address);
        assert_eq!(
            metric(&broken.metrics().await, "roster_raft_state", "broken"),
            1.0
        );

        let content = random_text(8);
        assert_eq!(publish(broken, "forwarded", &content).await.0, 200);
        assert_eq!(config(broken, "forwarded").await, (200, content));

        // It still takes ephemeral instances, pushes them, and shows its persistent ones.
        let port = round as u16 + 1;
        let watcher = broken.connect("Nacos-Rust-Client:0.8.3").await;
        watcher.subscribe("own").await;
        let register = format!("/nacos/v2/ns/instance?serviceName=own&ip=10.0.0.1&port={port}");
        broken.ok("POST", &register).await;
        eventually("the subscriber gets the list", async || {
            watcher.lists().iter().any(|list| list.contains(&port))
        })
        .await;
        for other in &others {
            let is_shown = async || {
                other
                    .ports("own")
                    .await
                    .is_some_and(|ports| ports.contains(&port))
            };
            eventually("the other nodes show the instance", is_shown).await;
        }
        let shown = broken.ports(SERVICE).await.expect("answers");
        assert_eq!(
            shown,
            (1..=CALLERS).collect::<Ports>(),
            "the persistent instances are still shown"
        );
        drop(watcher);

        let acknowledged = callers.end().await;
        for (port, version) in &acknowledged {
            for other in others {
                assert_eq!(
                    read(&other.address, SERVICE, *port).await,
                    Ok(Some(*version)),
                    "{how:?} at {}",
                    broken.address
                );
            }
        }
        from = acknowledged
            .iter()
            .map(|(_, version)| *version)
            .max()
            .expect("callers");
        broken.start_fault(ShimFault::Nothing);
        let broken = &mut cluster.nodes[index];
        broken.kill();
        broken.start_again();
        cluster.wait_until_whole().await;
        same_state(&cluster.all(), DEADLINE).await;
        all_show(&cluster.all(), SERVICE, &(1..=CALLERS).collect(), DEADLINE).await;
        let after = group(&cluster.nodes[index]).await.expect("answers");
        assert_eq!(
            (&after["memberId"], &after["clusterId"]),
            (&before["memberId"], &before["clusterId"]),
            "the node is still the same member"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
async fn a_node_whose_disk_hangs_takes_writes_and_serves_current_configs() {
    let dir = tempfile::tempdir().expect("a directory");
    let shim = shim::install(dir.path()).expect("a library");
    let cluster = Cluster::launch_with(&[LONG_WRITE_TIMEOUT; 3], Some(&shim));
    cluster.wait_until_whole().await;

    // First the leader, and then a follower. The second round needs the vote of the first node.
    let first = leader(&cluster.nodes).await;
    write_while_disk_hangs(&cluster, first).await;

    let successor = leader(&cluster.nodes).await;
    let follower = (0..3).find(|node| ![first, successor].contains(node));
    write_while_disk_hangs(&cluster, follower.expect("a third node")).await;
}

/// Lets the disk of one node hang, and publishes configs through all nodes meanwhile. Returns when
/// that node has stored them.
async fn write_while_disk_hangs(cluster: &Cluster, index: usize) {
    let stalled = &cluster.nodes[index];
    stalled.start_fault(ShimFault::Hang);

    // A large value takes several keys, so its write blocks behind the sync of the small one.
    let large = random_text(600_000);
    tokio::join!(
        publish_with_retries(stalled, "small", "1"),
        publish_with_retries(stalled, "large", &large),
    );

    for node in &cluster.nodes {
        let content = random_text(8);
        publish_with_retries(node, "while-hanging", &content).await;
        has_config(stalled, "while-hanging", &content).await;
    }

    stalled.start_fault(ShimFault::Nothing);
    eventually("the store has caught up", async || {
        group(stalled)
            .await
            .is_some_and(|raft| raft["lastLogIndex"] == raft["appliedIndex"])
    })
    .await;
    same_state(&cluster.all(), DEADLINE).await;
}
