//! Watchers go on at another node with what they have.

use serde_json::json;

use crate::support::{Cluster, DEADLINE, Watch, all_show};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watcher_of_a_killed_node_gets_only_changes_from_the_next_one() {
    let mut cluster = Cluster::start().await;
    let register = async |node: usize, service: &str, port: u16| {
        let body = json!({"service": service, "ip": "10.0.0.1", "port": port}).to_string();
        cluster.nodes[node]
            .ok_with("POST", "/roster/v1/instances", &body)
            .await;
    };
    for service in ["orders", "bills", "mails"] {
        register(0, service, 80).await;
        all_show(&cluster.all(), service, &[80].into(), DEADLINE).await;
    }
    let mut first = Watch::open(cluster.nodes[0].launch.port, "", "").await;
    first.follow().await;
    assert_eq!((first.known.len(), first.resets.len()), (3, 1));
    register(1, "orders", 81).await;
    first.until("orders", &[80, 81]).await;
    all_show(&cluster.all(), "orders", &[80, 81].into(), DEADLINE).await;
    cluster.nodes[0].kill();
    // The connection ends with the process.
    while first.next().await.is_some() {}
    let query = format!("lastRevision={}", first.revision);
    let mut second = Watch::open(cluster.nodes[1].launch.port, &query, "").await;
    let target = "/roster/v1/instances?service=bills&ip=10.0.0.1&port=80";
    cluster.nodes[2].ok("DELETE", target).await;
    while !second.known.contains_key("bills") {
        second.follow().await;
    }
    assert_eq!(
        (
            second.known.len(),
            second.known["bills"].len(),
            second.resets.len()
        ),
        (1, 0, 0),
        "only the change"
    );
}
