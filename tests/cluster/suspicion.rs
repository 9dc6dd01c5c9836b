//! A gRPC provider freezes: it becomes unhealthy on all nodes, and healthy with its first answer.

use crate::support::{
    Cluster, DEADLINE, FreezableClient, Node, SUSPICION_SETTINGS, metric, until, wait_for_healthy,
};

const JAVA: &str = "Nacos-Java-Client:v2.5.1";

async fn suspicions(node: &Node) -> f64 {
    metric(&node.metrics().await, "roster_suspicions_total", "")
}

async fn wait_for_explanation(node: &Node, service: &str, words: &str) {
    let target = format!("/roster/v1/explain?service={service}");
    until(words, DEADLINE, async || {
        let answer = node.get(&target).await?["answer"].to_string();
        answer.contains(words).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_provider_is_unhealthy_on_all_nodes_until_it_answers() {
    let cluster = Cluster::start_with(&SUSPICION_SETTINGS).await;
    let owner = &cluster.nodes[0];
    let frozen = FreezableClient::connect(owner, JAVA).await;
    frozen.client.register("orders", 1).await;
    frozen.client.register("alone", 1).await;
    let unknown_sdk = FreezableClient::connect(owner, "Home-Made").await;
    unknown_sdk.client.register("orders", 2).await;

    // These send no health checks, so they stay healthy only by their answers.
    let living = [owner.connect(JAVA).await, owner.connect(JAVA).await];
    living[0].register("orders", 3).await;
    living[1].register("orders", 4).await;
    let subscriber = FreezableClient::connect(&cluster.nodes[1], JAVA).await;
    subscriber.client.subscribe("other").await;

    for client in [&subscriber, &unknown_sdk, &frozen] {
        client.freeze();
    }
    for node in &cluster.nodes {
        wait_for_healthy(node, [2, 3, 4]).await;
        wait_for_explanation(node, "orders", "its client stopped answering").await;
        wait_for_explanation(node, "alone", "counts as healthy although").await;
    }

    frozen.thaw();
    for node in &cluster.nodes {
        wait_for_healthy(node, [1, 2, 3, 4]).await;
    }
    assert!(suspicions(owner).await > 0.0);
    assert_eq!(
        suspicions(&cluster.nodes[1]).await,
        0.0,
        "a subscriber is not suspected"
    );
}
