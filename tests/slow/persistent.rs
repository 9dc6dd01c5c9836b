//! Persistent instances. Any node takes writes and shows them at once. All nodes show the same,
//! whichever are killed and restarted.

use std::time::Duration;

use tokio::time::Instant;

use crate::support::{
    Cluster, DEADLINE, LONG_WRITE_TIMEOUT, Ports, TIMEOUT_FACTOR, WriteOutcome, all_show, call,
    client, delete, eventually, group, leader, metric, put, put_done, read, same_state, subscribe,
    until, voters,
};

/// How long writes through another node may fail after the leader died.
const FAILOVER: Duration = Duration::from_secs(2);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_are_on_all_nodes_and_survive_killing_all() {
    let mut cluster = Cluster::start().await;
    leader(&cluster.nodes).await;
    let client = client(&cluster.addresses()).await;
    let watcher = subscribe(&client, "ledger").await;
    for (number, node) in cluster.nodes.iter().enumerate() {
        let port = number as u16 + 1;
        put_done(node, "ledger", port, 1).await;
        assert!(
            node.ports("ledger").await.expect("answers").contains(&port),
            "the asked node shows the write at once"
        );
    }
    all_show(&cluster.all(), "ledger", &Ports::from([1, 2, 3]), DEADLINE).await;
    eventually("the subscriber gets the list", async || {
        watcher.lists().last() == Some(&Ports::from([1, 2, 3]))
    })
    .await;
    assert_eq!(
        delete(&cluster.nodes[0].address, "ledger", 2).await,
        WriteOutcome::Done
    );
    eventually("the subscriber gets the list", async || {
        watcher.lists().last() == Some(&Ports::from([1, 3]))
    })
    .await;
    for node in &mut cluster.nodes {
        node.kill();
    }
    for node in &mut cluster.nodes {
        node.start_again();
    }
    cluster.wait_until_whole().await;
    all_show(&cluster.all(), "ledger", &Ports::from([1, 3]), DEADLINE).await;
    same_state(&cluster.all(), DEADLINE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_waits_for_the_next_leader_instead_of_failing() {
    let mut cluster = Cluster::launch(&[LONG_WRITE_TIMEOUT; 3]);
    cluster.wait_until_whole().await;
    let led = leader(&cluster.nodes).await;
    for number in 1..=3 {
        put_done(&cluster.nodes[led], "ledger", number, 1).await;
    }
    cluster.nodes[led].kill();
    let killed = Instant::now();
    let other = &cluster.nodes[(led + 1) % 3];
    put_done(other, "ledger", 4, 1).await;
    let took = killed.elapsed();
    println!("first write after the leader's death: {took:?}");
    assert!(took < FAILOVER * TIMEOUT_FACTOR, "{took:?}");
    assert_eq!(other.ports("ledger").await, Some(Ports::from([1, 2, 3, 4])));
    cluster.nodes[led].start_again();
    cluster.wait_until_whole().await;
    same_state(&cluster.all(), DEADLINE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_only_persistent_writes_and_strong_reads_fail() {
    let mut cluster = Cluster::start().await;
    leader(&cluster.nodes).await;
    put_done(&cluster.nodes[0], "ledger", 1, 1).await;
    all_show(&cluster.all(), "ledger", &Ports::from([1]), DEADLINE).await;
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    let alone = &cluster.nodes[0];
    let began = Instant::now();
    let outcome = put(&alone.address, "ledger", 2, 1).await;
    assert!(
        matches!(outcome, WriteOutcome::NotDone(_) | WriteOutcome::Unknown(_)),
        "{outcome:?}"
    );
    assert!(
        began.elapsed() < Duration::from_millis(2_500) * TIMEOUT_FACTOR,
        "{:?}",
        began.elapsed()
    );
    assert!(
        read(&alone.address, "ledger", 1).await.is_err(),
        "a strong read fails"
    );
    assert_eq!(
        alone.ports("ledger").await,
        Some(Ports::from([1])),
        "the persistent instances are still shown"
    );
    let register = "/nacos/v2/ns/instance?serviceName=own&ip=10.0.0.1&port=7";
    let (status, body) = alone.http("POST", register).await;
    assert_eq!(
        (status, alone.ports("own").await),
        (200, Some(Ports::from([7]))),
        "{body}"
    );
    assert!(alone.is_ready().await);
    eventually("the node reports that there is no leader", async || {
        metric(&alone.metrics().await, "roster_raft_has_leader", "") == 0.0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_an_emptied_disk_joins_as_a_new_member() {
    let mut cluster = Cluster::start().await;
    leader(&cluster.nodes).await;
    put_done(&cluster.nodes[0], "ledger", 1, 1).await;
    let before = group(&cluster.nodes[2]).await.expect("answers")["memberId"].as_u64();
    cluster.nodes[2].kill();
    std::fs::remove_dir_all(&cluster.nodes[2].launch.data).expect("its data");
    put_done(&cluster.nodes[0], "ledger", 2, 1).await;
    cluster.nodes[2].start_again();
    put_done(&cluster.nodes[1], "ledger", 3, 1).await;
    cluster.wait_until_whole().await;
    let node = &cluster.nodes[2];
    let follows = async || {
        group(node)
            .await
            .is_some_and(|raft| raft["role"] == "follower")
    };
    eventually("the node votes again", async || {
        voters(node).await == Some(3) && follows().await
    })
    .await;
    assert_ne!(
        group(&cluster.nodes[2]).await.expect("answers")["memberId"].as_u64(),
        before,
        "the new member has a new id"
    );
    all_show(&cluster.all(), "ledger", &Ports::from([1, 2, 3]), DEADLINE).await;
    same_state(&cluster.all(), DEADLINE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_catching_up_never_says_that_something_does_not_exist() {
    let mut cluster = Cluster::launch(&[LONG_WRITE_TIMEOUT; 3]);
    cluster.wait_until_whole().await;
    put_done(&cluster.nodes[0], "ledger", 1, 1).await;
    cluster.nodes[2].kill();
    for number in 1..=200 {
        put_done(
            &cluster.nodes[number % 2],
            &format!("missed-{number}"),
            1,
            1,
        )
        .await;
    }
    cluster.nodes[0]
        .ok(
            "POST",
            "/nacos/v2/console/namespace?namespaceId=missed&namespaceName=m",
        )
        .await;
    cluster.nodes[2].start_again();
    let node = &cluster.nodes[2];
    for (target, there) in [
        (
            "/nacos/v1/ns/instance/list?serviceName=missed-200",
            "10.0.0.9",
        ),
        ("/nacos/v1/console/namespaces", r#""missed""#),
        (
            "/nacos/v1/ns/service/list?pageNo=1&pageSize=500",
            "missed-200",
        ),
        ("/roster/v1/instances?service=missed-1", "10.0.0.9"),
    ] {
        until(&format!("{target} is answered"), DEADLINE, async || {
            let (status, body) = call(&node.address, "GET", target, "").await.ok()?;
            assert!(
                status == 503 || body.contains(there),
                "{target}: {status} {body}"
            );
            (status == 200).then_some(())
        })
        .await;
    }
}
