//! Nodes of different clusters reject each other, and so none of them founds a cluster.

use serde_json::json;

use crate::support::{Cluster, eventually};

const OTHER_SECRET: &str = "the cluster's peer_secret differs from this node's";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_another_cluster_name_or_secret_are_rejected_with_the_reason() {
    let soon = ["--startup-sync-timeout", "1s"];
    let [other, mellon] = [["--cluster-name", "other"], ["--peer-secret", "mellon"]]
        .map(|more| [more, soon].concat());
    let cluster = Cluster::launch(&[&soon, &other, &mellon]);

    let says = async |node: usize, words: &str| {
        eventually(words, async || cluster.nodes[node].log().contains(words)).await;
    };
    says(0, "this node is of cluster \"roster\", not of \"other\"").await;
    says(1, "this node is of cluster \"other\", not of \"roster\"").await;
    says(0, OTHER_SECRET).await;
    says(2, OTHER_SECRET).await;

    // Each node gives up loading, but has never had the data of a cluster.
    for node in &cluster.nodes {
        eventually("it has given up loading", async || {
            let status = node.cluster().await.unwrap_or_default();
            status["localNode"]["phase"] == "serving"
        })
        .await;

        let body = json!({"service": "orders", "ip": "10.0.0.1", "port": 1}).to_string();
        let (status, _) = node.http_with("POST", "/roster/v1/instances", &body).await;
        assert_eq!(status, 503);
        assert!(!node.is_ready().await);

        let status = node.cluster().await.expect("an answer");
        let members = status["peers"].as_array().expect("members");
        assert!(members.iter().all(|member| member["connected"] == false));
        assert!(!node.log().contains("mellon"), "the log contains no secret");
    }
}
