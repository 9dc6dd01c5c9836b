//! A gRPC provider freezes: on all nodes Nacos clients no longer get it, and operators see it as
//! unhealthy. It is back with its first answer.

use serde_json::json;

use crate::support::{
    Cluster, DEADLINE, FakeSdk, FreezableClient, Node, NodeProcess, Ports, SUSPICION_SETTINGS,
    eventually, metric, shown, until, wait_for_healthy,
};

const JAVA: &str = "Nacos-Java-Client:v2.5.1";
const CLIENT_READS: [&str; 4] = [
    "/nacos/v1/ns/instance/list?serviceName=orders",
    "/nacos/v1/ns/instance/list?serviceName=orders&clusters=DEFAULT",
    "/nacos/v2/ns/instance/list?serviceName=orders",
    "/nacos/v3/client/ns/instance/list?serviceName=orders",
];
const OPERATOR_READS: [&str; 3] = [
    "/roster/v1/instances?service=orders",
    "/nacos/v1/ns/catalog/instances?serviceName=orders&clusterName=DEFAULT&pageNo=1&pageSize=9",
    "/nacos/v3/admin/ns/instance/list?serviceName=orders&clusterName=DEFAULT",
];

async fn suspicions(node: &Node) -> f64 {
    metric(&node.metrics().await, "roster_suspicions_total", "")
}

async fn wait_for_explanation(node: &Node, service: &str, words: &str) {
    let target = format!("/roster/v1/explain?service={service}");
    until(words, DEADLINE, async || {
        let answer = node.try_get(&target).await?["answer"].to_string();
        answer.contains(words).then_some(())
    })
    .await;
}

/// Waits until each of these reads over HTTP has exactly these instances of `orders`.
async fn wait_for_lists(node: &Node, targets: &[&str], ports: impl Into<Ports>) {
    let ports = ports.into();
    for target in targets {
        until(&format!("{target} has {ports:?}"), DEADLINE, async || {
            (shown(&node.try_get(target).await?) == ports).then_some(())
        })
        .await;
    }
}

/// Waits until the native API marks exactly these instances of `orders` as suspected.
async fn wait_for_suspected(node: &Node, ports: impl Into<Ports>) {
    let ports = ports.into();
    until(&format!("{ports:?} are suspected"), DEADLINE, async || {
        let mut instances = node.instances("orders").await?;
        let list = instances.as_array_mut()?;
        list.retain(|instance| instance["suspected"] == true);
        (shown(&instances) == ports).then_some(())
    })
    .await;
}

async fn wait_for_push(subscriber: &FakeSdk, ports: Ports) {
    eventually(&format!("{ports:?} are pushed"), async || {
        subscriber.lists().last() == Some(&ports)
    })
    .await;
}

/// Waits until each way in which a new Nacos client can read `orders` gives these instances.
async fn wait_for_client_lists(node: &NodeProcess, ports: Ports) {
    let client = node.connect(JAVA).await;
    let query = json!({"namespace": "", "groupName": "DEFAULT_GROUP", "serviceName": "orders",
        "cluster": "", "healthyOnly": false});
    until("a query over gRPC has the list", DEADLINE, async || {
        let answer = client
            .call("ServiceQueryRequest", query.clone())
            .await
            .ok()?;
        (shown(&answer) == ports).then_some(())
    })
    .await;
    eventually("a subscription has the list", async || {
        client.subscribe("orders").await == ports
    })
    .await;
    wait_for_lists(node, &CLIENT_READS, ports).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_provider_is_left_out_on_all_nodes_until_it_answers() {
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
    let caller = cluster.nodes[2].connect(JAVA).await;
    caller.subscribe("orders").await;

    for client in [&subscriber, &unknown_sdk, &frozen] {
        client.freeze();
    }
    for node in &cluster.nodes {
        wait_for_healthy(node, [2, 3, 4]).await;
        wait_for_explanation(node, "orders", "its client stopped answering").await;
        wait_for_explanation(node, "alone", "counts as healthy although").await;
        wait_for_client_lists(node, [2, 3, 4].into()).await;
        wait_for_lists(node, &OPERATOR_READS, [1, 2, 3, 4]).await;
        wait_for_suspected(node, [1]).await;
    }
    wait_for_push(&caller, [2, 3, 4].into()).await;

    frozen.thaw();
    for node in &cluster.nodes {
        wait_for_healthy(node, [1, 2, 3, 4]).await;
    }
    wait_for_push(&caller, [1, 2, 3, 4].into()).await;
    assert!(suspicions(owner).await > 0.0);
    assert_eq!(
        suspicions(&cluster.nodes[1]).await,
        0.0,
        "a subscriber is not suspected"
    );
}
