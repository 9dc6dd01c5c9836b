//! The main job, with three processes and the official Rust SDK: both kinds of instances are
//! registered, pushed, and kept when the leader is killed and when all nodes restart.

use std::{fs, sync::Arc};

use nacos_sdk::api::naming::{NamingService, ServiceInstance};

use crate::support::{
    Cluster, DEADLINE, FakeSdk, Listener, Node, NodeProcess, Ports, SHORT_ELECTION_TIMEOUT,
    all_show, client, eventually, instance, leader, register, same_state, subscribe, until,
};

/// A service with ephemeral instances.
const ORDERS: &str = "orders";
/// A service with persistent instances.
const LEDGER: &str = "ledger";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn instances_are_pushed_and_survive_a_killed_leader_and_a_restart_of_all_nodes() {
    let mut cluster = Cluster::start_with(SHORT_ELECTION_TIMEOUT).await;
    let first_leader = leader(&cluster.nodes).await;
    let [provider_node, consumer_node] = [1, 2].map(|step| (first_leader + step) % 3);

    // The consumer is at another node than the provider, so each push needs the replication.
    let consumer = Consumer::connect(&cluster.nodes[consumer_node]).await;
    let _first_provider = register_both_kinds(&cluster.nodes[provider_node], 1).await;
    consumer.wait_for(&Ports::from([1])).await;

    cluster.nodes[first_leader].kill();
    let second_provider = register_both_kinds(&cluster.nodes[provider_node], 2).await;
    let both = Ports::from([1, 2]);
    consumer.wait_for(&both).await;
    consumer.orders.never_lost(&Ports::from([1]));
    consumer.ledger.never_lost(&Ports::from([1]));

    wait_for_journal(&cluster.nodes[provider_node], &second_provider).await;
    cluster.nodes[provider_node].kill();
    cluster.nodes[consumer_node].kill();
    cluster.nodes.iter_mut().for_each(NodeProcess::start_again);

    // The first list is complete, although the providers need seconds to register again.
    assert_eq!(
        first_list(&cluster.nodes[provider_node], ORDERS).await,
        both
    );
    all_show(&cluster.all(), ORDERS, &both, DEADLINE).await;
    all_show(&cluster.all(), LEDGER, &both, DEADLINE).await;
    same_state(&cluster.all(), DEADLINE).await;
}

/// An application that subscribes to both services.
struct Consumer {
    orders: Arc<Listener>,
    ledger: Arc<Listener>,
    _client: NamingService,
}

impl Consumer {
    async fn connect(node: &Node) -> Self {
        let client = client(&node.address).await;
        Self {
            orders: subscribe(&client, ORDERS).await,
            ledger: subscribe(&client, LEDGER).await,
            _client: client,
        }
    }

    async fn wait_for(&self, ports: &Ports) {
        self.orders.wait_for(ports, DEADLINE).await;
        self.ledger.wait_for(ports, DEADLINE).await;
    }
}

/// Connects a provider that registers an ephemeral and a persistent instance with this port.
async fn register_both_kinds(node: &Node, port: u16) -> NamingService {
    let provider = client(&node.address).await;
    register(&provider, ORDERS, port).await;

    // The SDK gives up after 3 s, and on a busy machine an election may take longer.
    let persistent = ServiceInstance {
        ephemeral: false,
        ..instance(port)
    };
    eventually("the persistent instance is registered", async || {
        let registered = provider.register_instance(LEDGER.to_owned(), None, persistent.clone());
        registered.await.is_ok()
    })
    .await;
    provider
}

/// Waits until a node has saved its ephemeral instances, which it does every few seconds.
async fn wait_for_journal(node: &NodeProcess, client: &NamingService) {
    // When the newest instance is on disk, all earlier ones are too.
    register(client, "newest", 1).await;

    let journal = node.launch.data.join("publications");
    eventually("the ephemeral instances are on disk", async || {
        let bytes = fs::read(&journal).unwrap_or_default();
        String::from_utf8_lossy(&bytes).contains("newest")
    })
    .await;
}

/// The list that the first subscriber of a starting node gets.
async fn first_list(node: &NodeProcess, service: &str) -> Ports {
    let subscriber = until("the node accepts clients", DEADLINE, async || {
        FakeSdk::connect(node.launch.port, "Nacos-Rust-Client:0.8.3")
            .await
            .ok()
    })
    .await;
    subscriber.subscribe(service).await
}
