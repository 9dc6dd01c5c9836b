//! Nodes of different clusters refuse each other and share nothing.

use serde_json::json;

use crate::support::{Cluster, Ports, eventually};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_another_cluster_name_or_secret_are_refused_with_the_reason() {
    // A node that all others refuse serves alone after its loading limit.
    let soon = ["--loading-limit", "1s"];
    let [other, mellon] =
        [["--cluster", "other"], ["--peer-secret", "mellon"]].map(|more| [more, soon].concat());
    let cluster = Cluster::launch(&[&soon, &other, &mellon]);
    for node in &cluster.nodes {
        node.wait_until_ready().await;
    }
    for (node, port) in cluster.nodes.iter().zip(1..) {
        let body = json!({"service": "orders", "ip": "10.0.0.1", "port": port});
        node.ok("POST", "/roster/v1/instances", &body.to_string())
            .await;
    }
    for (node, port) in cluster.nodes.iter().zip(1..) {
        assert_eq!(
            node.ports("orders").await,
            Some(Ports::from([port])),
            "the node only has its own instances"
        );
        let members = node.cluster().await.expect("an answer")["members"].clone();
        assert!(
            members
                .as_array()
                .expect("members")
                .iter()
                .all(|member| member["linked"] == false),
            "{members}"
        );
    }
    let says = async |node: usize, words: &str| {
        eventually(words, async || cluster.nodes[node].log().contains(words)).await;
    };
    says(0, "this node is of cluster \"roster\", not of \"other\"").await;
    says(1, "this node is of cluster \"other\", not of \"roster\"").await;
    says(
        0,
        "the secret of the cluster (peer_secret) differs from that of this node",
    )
    .await;
    says(
        2,
        "the secret of the cluster (peer_secret) differs from that of this node",
    )
    .await;
    assert!(
        cluster
            .nodes
            .iter()
            .all(|node| !node.log().contains("mellon")),
        "the log contains no secret"
    );
}
