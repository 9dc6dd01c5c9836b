//! Nodes join and leave while clients write.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use crate::support::{
    Cluster, DEADLINE, NodeProcess, Ports, all_show, call_within, eventually, leader, put_done,
    same_state, until, wait_for_voters,
};

/// Registers one instance after the other until `stop` is set, and returns their number. Panics if
/// one fails.
async fn write(address: String, stop: Arc<AtomicBool>) -> u16 {
    let mut port = 0;
    while !stop.load(Relaxed) {
        port += 1;
        let target = format!(
            "/nacos/v2/ns/instance?serviceName=ledger&ip=10.0.0.9&port={port}&ephemeral=false"
        );
        let (status, body) = call_within(DEADLINE, &address, "POST", &target, "")
            .await
            .expect("answered");
        assert_eq!(status, 200, "{port}: {body}");
    }
    port
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_write_fails_while_a_node_joins_and_the_leader_leaves() {
    // The log is so short that the new node needs a snapshot.
    let often: &[&str] = &[
        "--unstable-snapshot-entries",
        "50",
        "--write-timeout",
        "10s",
    ];
    let cluster = Cluster::launch(&[often, often, often]);
    cluster.wait_until_whole().await;
    let led = leader(&cluster.nodes).await;
    let writer = (led + 1) % 3;
    for port in 60_000..60_200 {
        put_done(&cluster.nodes[writer], "old", port, 1).await;
    }
    let stop = Arc::new(AtomicBool::new(false));
    let writing = tokio::spawn(write(cluster.nodes[writer].address.clone(), stop.clone()));
    let data = tempfile::tempdir().expect("a directory");
    let fourth = NodeProcess::start_in(data.path().join("fourth"), Some(&cluster.addresses()));
    fourth.wait_until_ready().await;
    let mut all = cluster.all();
    all.push(&fourth);
    wait_for_voters(&all, 4).await;
    until("all nodes are connected", DEADLINE, async || {
        let members = fourth.cluster().await?["peers"].as_array()?.clone();
        (members.len() == 3 && members.iter().all(|member| member["connected"] == true))
            .then_some(())
    })
    .await;
    let gone = &cluster.nodes[led];
    let target = format!("/roster/v1/cluster/members?address={}", gone.address);
    gone.ok("DELETE", &target).await;
    let stay: Vec<&NodeProcess> = all
        .into_iter()
        .filter(|node| node.address != gone.address)
        .collect();
    wait_for_voters(&stay, 3).await;
    eventually("the removed node stops", async || {
        gone.cluster().await.is_none()
    })
    .await;
    stop.store(true, Relaxed);
    let written = writing.await.expect("no write failed");
    all_show(&stay, "ledger", &(1..=written).collect(), DEADLINE).await;
    all_show(&stay, "old", &(60_000..60_200).collect::<Ports>(), DEADLINE).await;
    same_state(&stay, DEADLINE).await;
}
