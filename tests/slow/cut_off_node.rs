//! A node is cut off while providers move between the other nodes. Its subscribers lose no instance
//! when the cut heals.

use std::time::Duration;

use futures_util::future::join_all;
use nacos_sdk::api::naming::NamingService;
use roster_harness::proxy::LinkCondition;
use tokio::time::timeout;

use crate::support::{
    Cluster, DEADLINE, MACHINE, Node, Ports, TIMEOUT_FACTOR, all_show, client, eventually, group,
    instance, register, same_state, until,
};

const PROVIDERS: usize = 3;
/// The port of the instance that is registered last.
const LAST_PORT: u16 = 999;
/// The timeout of one attempt to register.
const ATTEMPT: Duration = Duration::from_secs(3);

/// Connects clients that know two nodes, until the first node has enough of them. The SDK chooses
/// its node at random.
async fn connect_providers(first: &Node, second: &Node) -> Vec<NamingService> {
    let mut providers = Vec::new();
    while first.connections().await < PROVIDERS {
        let provider = client(&format!("{},{}", first.address, second.address)).await;
        register(&provider, "orders", providers.len() as u16 + 1).await;
        providers.push(provider);
    }
    providers
}

/// Each provider updates its instance. Waits until a node shows that.
async fn update(providers: &[NamingService], step: &str, node: &Node) {
    let updates = providers.iter().zip(1..).map(|(provider, port)| {
        until(
            "a provider updates its instance",
            DEADLINE,
            async move || {
                let mut instance = instance(port);
                instance.metadata.insert("step".to_owned(), step.to_owned());
                timeout(
                    ATTEMPT,
                    provider.register_instance("orders".to_owned(), None, instance),
                )
                .await
                .ok()?
                .ok()
            },
        )
    });
    join_all(updates).await;
    until(
        &format!("{} shows the step `{step}`", node.address),
        DEADLINE,
        async || {
            let hosts = node.instances("orders").await?;
            let updated = hosts
                .as_array()?
                .iter()
                .filter(|host| host["metadata"]["step"] == step);
            (updated.count() == providers.len()).then_some(())
        },
    )
    .await;
}

/// Waits until a node has streams to so many other nodes.
async fn wait_for_links(node: &Node, count: usize) {
    until(
        &format!("{} has {count} links", node.address),
        DEADLINE,
        async || {
            let cluster = node.cluster().await?;
            let linked = cluster["peers"]
                .as_array()?
                .iter()
                .filter(|member| member["connected"] == true);
            (linked.count() == count).then_some(())
        },
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "half a minute; run by make verify-all"]
async fn a_subscriber_at_a_cut_off_node_loses_no_living_instance() {
    let _shared = MACHINE.read().await;
    let (mut cluster, links) = Cluster::start_linked().await;
    // A node rejects some queries while it joins the Raft group.
    for node in &cluster.nodes {
        until("the node votes", DEADLINE, async || {
            group(node)
                .await
                .filter(|raft| raft["role"] == "leader" || raft["role"] == "follower")
        })
        .await;
    }
    same_state(&cluster.all(), DEADLINE).await;
    let [first, second, third] = &mut cluster.nodes[..] else {
        panic!("three nodes")
    };
    let providers = connect_providers(first, second).await;
    let living: Ports = (1..).take(providers.len()).collect();
    all_show(&[&*third], "orders", &living, DEADLINE).await;
    // This client ignores the requests to move, so it is subscribed all the time.
    let subscriber = third.connect("subscriber").await;
    assert_eq!(subscriber.subscribe("orders").await, living);

    let around = [(0, 2), (2, 0), (1, 2), (2, 1)];
    links.set(
        &around,
        LinkCondition {
            cut: true,
            ..LinkCondition::default()
        },
    );
    // A stream that outlives the cut would deliver all changes in their order.
    tokio::join!(
        wait_for_links(first, 1),
        wait_for_links(second, 1),
        wait_for_links(third, 0)
    );
    update(&providers, "cut", second).await;

    first.kill();
    update(&providers, "moved", second).await;
    first.start_again();
    first.wait_until_ready().await;
    // This update ends the registrations that the first node had.
    update(&providers, "updated", first).await;

    second.kill();
    links.set(&around, LinkCondition::default());
    until(
        "the providers are back at the first node",
        DEADLINE * TIMEOUT_FACTOR,
        async || (first.connections().await >= providers.len()).then_some(()),
    )
    .await;
    update(&providers, "healed", third).await;
    // The subscriber gets lists in their order. So after this one it has all earlier ones.
    subscriber.register("orders", LAST_PORT).await;
    eventually("the last list arrives", async || {
        subscriber
            .lists()
            .iter()
            .any(|list| list.contains(&LAST_PORT))
    })
    .await;
    for list in subscriber.lists() {
        assert!(list.is_superset(&living), "{list:?}");
    }
}
