//! A node that has not loaded the data of the others yet rejects clients and queries.

use roster_net::nacos::NacosClientError;
use rustix::process::Signal;

use crate::support::{
    Cluster, DEADLINE, FakeSdk, Ports, all_show, connect_to_all, register, until,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_loading_node_rejects_clients_and_queries() {
    let mut cluster = Cluster::start().await;
    let clients = connect_to_all(&cluster, 1).await;
    register(&clients[0][0], "orders", 1).await;
    register(&clients[1][0], "orders", 2).await;
    let both = Ports::from([1, 2]);
    all_show(&cluster.all(), "orders", &both, DEADLINE).await;
    cluster.nodes[2].stop().await;
    // The others accept connections but do not answer, so the starting node waits for them.
    cluster.nodes[..2]
        .iter()
        .for_each(|node| node.signal(Signal::STOP));
    cluster.nodes[2].start_again();
    let loading = &cluster.nodes[2];
    until("the node listens", DEADLINE, async || {
        loading.cluster().await
    })
    .await;
    assert_eq!(
        loading.cluster().await.expect("an answer")["localNode"]["phase"],
        "starting"
    );
    assert!(!loading.is_ready().await);
    for target in [
        "/roster/v1/instances?service=orders",
        "/nacos/v1/ns/instance/list?serviceName=orders",
        "/nacos/v2/ns/instance/list?serviceName=orders",
        "/nacos/v3/client/ns/instance/list?serviceName=orders",
    ] {
        let (status, body) = loading.http("GET", target).await;
        assert_eq!(status, 503, "{target}: {body}");
    }
    let connected = FakeSdk::connect(loading.launch.port, "Nacos-Rust-Client:0.8.3").await;
    assert!(matches!(connected, Err(NacosClientError::Transport(_))));
    cluster.nodes[..2]
        .iter()
        .for_each(|node| node.signal(Signal::CONT));
    let first = until("the node returns a list", DEADLINE, async || {
        loading.ports("orders").await
    })
    .await;
    assert_eq!(first, both, "the first list is complete");
    loading.wait_until_ready().await;
    cluster.wait_until_whole().await;
}
