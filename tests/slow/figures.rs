//! Each figure of a command is that of the whole cluster, or says that it is partial.

use crate::{
    incidents::{roster, says},
    support::{Cluster, DEADLINE, Ports, all_show, metric, publish_with_retries},
};

const JAVA: &str = "Nacos-Java-Client:v2.5.1";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_count_the_same_or_name_the_node_that_is_missing() {
    let mut cluster = Cluster::start().await;
    let mut clients = Vec::new();
    for number in 0..9 {
        let client = cluster.nodes[2].connect(JAVA).await;
        client.subscribe("orders").await;
        // Several connections have each address, as after a restart while the old leases last.
        client.register("orders", 80 + number % 3).await;
        clients.push(client);
    }
    for node in &cluster.nodes {
        says(node, "service list", &["orders 3 3 9"]).await;
        let found = node.try_get("/roster/v1/services/search?countSubscribers=true");
        let found = found.await.expect("a page");
        assert_eq!(found["services"][0]["subscriberCount"], 9);
        assert_eq!(metric(&node.metrics().await, "roster_instances", ""), 3.0);
    }
    let trend = cluster.nodes[0].try_get("/roster/v1/cluster/trend").await;
    let trend = trend.expect("a trend");
    let points = trend["points"].as_array().expect("points");
    assert_eq!(points[points.len() - 1]["instanceCount"], 3);

    for verb in ["register", "deregister"] {
        says(
            &cluster.nodes[0],
            &format!("instance {verb} job 127.0.0.9:80"),
            &[],
        )
        .await;
    }
    says(&cluster.nodes[0], "service losses --json", &[r#""info""#]).await;

    cluster.nodes[2].kill();
    let node = &cluster.nodes[0];
    let warning = format!("may know more: {}", cluster.nodes[2].address);
    says(node, "service list", &["at least 0", &warning]).await;
    says(node, "service dependencies orders", &["are down", &warning]).await;
    let found = node.try_get("/roster/v1/services/search?countSubscribers=true");
    let found = found.await.expect("a page");
    assert_eq!(found["downNodes"][0], cluster.nodes[2].address.as_str());
    says(
        node,
        "service losses",
        &["it is unknown who calls it", &warning],
    )
    .await;
    for page in ["", "service?service=orders", "services?query=127"] {
        let html = node.ok("GET", &format!("/console/{page}")).await;
        assert!(html.contains("so their data is missing"), "{page}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_says_when_a_limit_has_cut_it() {
    let cluster = Cluster::start().await;
    for (node, name) in cluster.nodes.iter().zip(["a1", "a2", "a3"]) {
        publish_with_retries(node, name, "text").await;
    }
    let node = &cluster.nodes[0];
    says(node, "audit --limit 2", &["Only the newest 2 changes"]).await;

    let trail = node
        .try_get("/roster/v1/access/audit")
        .await
        .expect("a trail");
    let count = trail["changes"].as_array().expect("changes").len();
    let (_, said) = roster(node, &format!("audit --limit {count}")).await;
    assert!(said.contains("a1") && !said.contains("Only"), "{said}");

    let client = node.connect(JAVA).await;
    for number in 0..20 {
        client.subscribe(&format!("absent-{number}")).await;
    }
    assert!(!roster(node, "doctor").await.1.contains("more findings"));
    client.subscribe("one-more").await;
    assert!(roster(node, "doctor").await.1.contains("more findings"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn instances_that_return_after_a_restart_of_their_node_count_once() {
    let leases = [
        "--node-down-lease",
        "java=4m",
        "--reconnect-lease",
        "java=4m",
    ];
    let mut cluster = Cluster::start_with(&leases).await;
    let ports = Ports::from([80, 81, 82]);

    // Each client also registers `marker`, which shows when its registrations have reached a node.
    let mut clients = Vec::new();
    let mut register_all = async |cluster: &Cluster, marker: &str| {
        for port in &ports {
            let client = cluster.nodes[2].connect(JAVA).await;
            client.register("orders", *port).await;
            client.register(marker, *port).await;
            clients.push(client);
        }
        all_show(&cluster.all(), marker, &ports, DEADLINE).await;
    };
    register_all(&cluster, "before").await;
    cluster.nodes[2].kill();
    cluster.nodes[2].start_again();
    cluster.wait_until_whole().await;
    register_all(&cluster, "after").await;

    // `before` proves that the leases of the old connections still last.
    for node in &cluster.nodes {
        says(node, "service list", &["before 3", "after 3", "orders 3"]).await;
    }
}
