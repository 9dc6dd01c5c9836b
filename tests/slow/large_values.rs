//! Limits count bytes: large values get over slow links, and do not fill the disk.

use roster_chaos::file_bytes;
use roster_harness::proxy::{LinkCondition, ProxyLinks};
use serde_json::json;

use crate::support::*;

fn set_all(links: &ProxyLinks, condition: LinkCondition) {
    links.set(&links.all(), condition);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_configs_get_over_a_slow_link_and_a_follower_catches_up() {
    let (mut cluster, links) = Cluster::start_linked().await;
    let led = leader(&cluster.nodes).await;
    let (follower, away) = ((led + 1) % 3, (led + 2) % 3);
    cluster.nodes[away].kill();
    for number in 0..100 {
        publish_with_retries(
            &cluster.nodes[led],
            &number.to_string(),
            &random_text(20_000),
        )
        .await;
    }
    set_all(&links, LinkCondition::NARROW);
    cluster.nodes[away].start_again();
    let large = random_text(1_000_000);
    publish_with_retries(&cluster.nodes[follower], "large", &large).await;
    publish_with_retries(&cluster.nodes[led], "small", "x").await;
    same_state(&cluster.all(), 4 * DEADLINE).await;
    has_config(&cluster.nodes[away], "large", &large).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "two minutes; run by make verify-all"]
async fn a_snapshot_that_takes_longer_than_a_join_arrives() {
    let _shared = MACHINE.read().await;
    let (mut cluster, links) = Cluster::start_linked().await;
    for number in 0..24 {
        publish_with_retries(
            &cluster.nodes[0],
            &number.to_string(),
            &random_text(1_000_000),
        )
        .await;
    }
    for node in &cluster.nodes {
        eventually("the log is purged", async || {
            group(node)
                .await
                .is_some_and(|raft| raft["purgedIndex"].is_u64())
        })
        .await;
    }
    same_state(&cluster.all(), DEADLINE).await;
    let emptied = &mut cluster.nodes[2];
    emptied.kill();
    std::fs::remove_dir_all(&emptied.launch.data).expect("is there");
    set_all(&links, LinkCondition::NARROW);
    emptied.start_again();
    until("it votes", 10 * DEADLINE, async || {
        (emptied.is_ready().await && voters(emptied).await == Some(3)).then_some(())
    })
    .await;
    same_state(&cluster.all(), DEADLINE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_batch_of_ephemeral_instances_gets_over_a_slow_link() {
    const INSTANCES: u16 = 2_500;
    let (cluster, links) = Cluster::start_linked().await;
    set_all(&links, LinkCondition::NARROW);
    let client = cluster.nodes[0].connect("provider").await;
    let instance =
        |port| json!({"ip": "10.0.0.1", "port": port, "metadata": {"key": random_text(900)}});
    let instances: Vec<_> = (1..=INSTANCES).map(instance).collect();
    let batch = json!({"type": "batchRegisterInstance", "namespace": "", "groupName": "DEFAULT_GROUP", "serviceName": "orders", "instances": instances});
    assert_eq!(
        client
            .call("BatchInstanceRequest", batch)
            .await
            .expect("answered")["resultCode"],
        200
    );
    client.register("later", 1).await;
    all_show(&cluster.all(), "later", &Ports::from([1]), 2 * DEADLINE).await;
    all_show(
        &cluster.all(),
        "orders",
        &(1..=INSTANCES).collect(),
        DEADLINE,
    )
    .await;
    let sent = metric(
        &cluster.nodes[0].metrics().await,
        "roster_peer_bytes_total",
        "sent",
    );
    assert!(
        sent < 3_000.0 * f64::from(INSTANCES),
        "each of the two members got the batch once: {sent} bytes"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow in a debug build; run by make verify-all"]
async fn a_slow_follower_does_not_keep_the_leader_from_purging_its_log() {
    let _shared = MACHINE.read().await;
    let (cluster, links) = Cluster::start_linked().await;
    let led = leader(&cluster.nodes).await;
    links.set(&[(led, (led + 1) % 3)], LinkCondition::NARROW);
    let (node, text) = (&cluster.nodes[led], random_text(1_000_000));
    for version in 0..120 {
        publish_with_retries(node, "app", &format!("{version}{text}")).await;
    }
    eventually("the log is purged", async || {
        group(node)
            .await
            .is_some_and(|raft| raft["purgedIndex"].as_u64() > Some(70))
    })
    .await;
    set_all(&links, LinkCondition::default());
    same_state(&cluster.all(), DEADLINE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "writes gigabytes; run by make verify-all"]
async fn many_versions_of_a_large_config_need_bounded_disk_and_memory() {
    // It keeps the disk busy.
    let _alone = MACHINE.write().await;
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = NodeProcess::start_in(dir.path().join("data"), None);
    let (text, mut disk) = (random_text(500_000), 0);
    for version in 0..1_600 {
        publish_with_retries(&node, "app", &format!("{version}{text}")).await;
        disk = disk.max(file_bytes(&node.launch.data));
    }
    node.stop().await;
    node.start_again();
    node.wait_until_ready().await;
    let stats = roster_process::ProcessStats::take(node.pid()).expect("reads");
    let (disk, memory) = (disk >> 20, stats.peak_resident_bytes >> 20);
    println!("at most {disk} MiB on disk, and {memory} MiB of memory for a restart");
    assert!(disk <= 400 && memory <= 170);
    assert!(config(&node, "app").await.1.starts_with("1599"));
}
