//! A gRPC provider freezes: it becomes unhealthy on all nodes, and healthy with its first answer.

use std::sync::Arc;

use roster_model::{ClusterVersion, GRPC_OFFSET};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::Notify,
};

use crate::support::{Cluster, DEADLINE, Node, Ports, RawClient, eventually, metric, until};

const JAVA: &str = "Nacos-Java-Client:v2.5.1";
/// A short timeout for suspicions, and one for removals that no test reaches.
pub const SETTINGS: [&str; 4] = ["--suspicion-timeout", "3s", "--connection-idle", "1h"];

/// A client behind a relay that can hold back all bytes, as if the client were frozen.
pub struct FreezableClient {
    pub client: RawClient,
    freeze: Arc<Notify>,
    thaw: Arc<Notify>,
}

impl FreezableClient {
    /// Connects when the node has a cluster version that allows suspicions.
    pub async fn connect(node: &Node, agent: &str) -> Self {
        eventually("the cluster version is raised", async || {
            metric(&node.metrics().await, "roster_cluster_version", "")
                >= f64::from(ClusterVersion::V5.0)
        })
        .await;

        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let target = ("127.0.0.1", node.launch.port + GRPC_OFFSET);
        let (freeze, thaw) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let (frozen, thawed) = (freeze.clone(), thaw.clone());
        tokio::spawn(async move {
            let (mut to_client, _) = listener.accept().await.expect("a client");
            let mut to_node = TcpStream::connect(target).await.expect("connects");
            let mut relay = std::pin::pin!(copy_bidirectional(&mut to_client, &mut to_node));
            loop {
                tokio::select! {
                    _ = &mut relay => return,
                    () = frozen.notified() => thawed.notified().await,
                }
            }
        });

        let client = RawClient::connect(port - GRPC_OFFSET, agent)
            .await
            .expect("connects");
        Self {
            client,
            freeze,
            thaw,
        }
    }

    pub fn freeze(&self) {
        self.freeze.notify_one();
    }
}

/// Waits until exactly these instances of `orders` are healthy at a node.
pub async fn wait_for_healthy(node: &Node, ports: impl Into<Ports>) {
    let ports = ports.into();
    let target = "/nacos/v1/ns/instance/list?serviceName=orders&healthyOnly=true";
    until(&format!("{ports:?} are healthy"), DEADLINE, async || {
        let list = node.get(target).await?;
        let hosts = list["hosts"].as_array()?.iter();
        let healthy: Ports = hosts
            .filter_map(|host| host["port"].as_u64()?.try_into().ok())
            .collect();
        (healthy == ports).then_some(())
    })
    .await;
}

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
    let cluster = Cluster::start_with(&SETTINGS).await;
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

    frozen.thaw.notify_one();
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
