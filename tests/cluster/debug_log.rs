//! The debug log shows what nodes do with a write, but not its content.

use crate::support::{Cluster, eventually, leader};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposals_and_sync_messages_are_logged_without_their_content() {
    let flags = [
        "--log",
        "info,roster_cluster=trace",
        "--write-deadline",
        "10s",
    ];
    let cluster = Cluster::start_with(&flags).await;
    leader(&cluster.nodes).await;

    for target in [
        "/nacos/v1/cs/configs?dataId=a&group=G&content=hidden-text",
        "/nacos/v1/ns/instance?serviceName=web&ip=127.0.0.9&port=80&metadata=a%3Dhidden-text",
    ] {
        cluster.nodes[0].ok("POST", target, "").await;
    }

    for event in [
        "dialling a member",
        "submitted a proposal",
        "applied a proposal",
        "sent a sync message",
        "received a sync message",
    ] {
        eventually(event, async || cluster.nodes[0].log().contains(event)).await;
    }
    for node in &cluster.nodes {
        assert!(!node.log().contains("hidden-text"));
    }
}
