//! Clients may use any node. What one node accepts, it shows at once, and the others soon.

use serde_json::{Value, json};

use crate::support::{
    Cluster, DEADLINE, NO_EXPIRY, Node, NodeProcess, Ports, all_show, client, connect_to_all,
    metric, register, shown,
};

/// The address of all instances that are registered over HTTP.
const IP: &str = "10.0.0.1";

/// The versions of the HTTP API, each with the path that registers and deregisters instances. The
/// list is at `/list` below it.
const API_VERSIONS: [(&str, &str); 4] = [
    ("v1", "/nacos/v1/ns/instance"),
    ("v2", "/nacos/v2/ns/instance"),
    ("v3-admin", "/nacos/v3/admin/ns/instance"),
    ("v3-client", "/nacos/v3/client/ns/instance"),
];

async fn listed(node: &Node, target: &str, service: &str) -> Ports {
    let target = format!("{target}?serviceName={service}");
    let (status, body) = node.http("GET", &target).await;
    // This list returns 404 if the service has no instances.
    assert!(
        status == 200 || (status == 404 && body.contains("is not found")),
        "{target}: {status}: {body}"
    );
    shown(&serde_json::from_str::<Value>(&body).expect("JSON"))
}

/// The address of the node that is responsible for the client at this port.
async fn responsible(node: &Node, port: u16) -> String {
    let body = node
        .ok(
            "GET",
            &format!("/nacos/v1/ns/operator/distro/client?ip={IP}&port={port}"),
        )
        .await;
    let answer: Value = serde_json::from_str(&body).expect("JSON");
    answer["responsibleServer"]
        .as_str()
        .expect("an address")
        .to_owned()
}

/// A node that is not responsible for the client at this port.
async fn not_responsible(cluster: &Cluster, port: u16) -> &NodeProcess {
    let responsible = responsible(&cluster.nodes[0], port).await;
    cluster
        .nodes
        .iter()
        .find(|node| node.address != responsible)
        .expect("three nodes")
}

async fn forwarded(node: &Node) -> f64 {
    metric(
        &node.metrics().await,
        "roster_forwards_total",
        "result=\"ok\"",
    )
}

/// The number of publications that `owner` has, as `node` knows it.
async fn owns(node: &Node, owner: &str) -> u64 {
    let cluster = node.cluster().await.expect("an answer");
    let members = cluster["peers"].as_array().expect("members");
    let member = members
        .iter()
        .find(|member| member["address"] == owner)
        .expect("a member");
    member["ownedPublications"].as_u64().expect("a number")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_by_sdks_on_one_node_are_shown_by_all() {
    let cluster = Cluster::start().await;
    let clients = connect_to_all(&cluster, 1).await;
    for (index, clients) in clients.iter().enumerate() {
        register(&clients[0], "orders", 1 + index as u16).await;
    }
    all_show(&cluster.all(), "orders", &Ports::from([1, 2, 3]), DEADLINE).await;
    let one = crate::support::instance(2);
    clients[1][0]
        .deregister_instance("orders".to_owned(), None, one)
        .await
        .expect("deregisters");
    all_show(&cluster.all(), "orders", &Ports::from([1, 3]), DEADLINE).await;
    for node in &cluster.nodes {
        let only = client(&node.address).await;
        let found = only
            .get_all_instances("orders".to_owned(), None, Vec::new(), false)
            .await
            .expect("queries");
        assert_eq!(found.len(), 2, "{}", node.address);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forwarded_write_is_shown_at_once_by_the_node_that_was_asked() {
    let cluster = Cluster::start().await;
    for (number, (service, path)) in API_VERSIONS.into_iter().enumerate() {
        let list = format!("{path}/list");
        let ports: Vec<u16> = (0..4).map(|port| 100 + 10 * number as u16 + port).collect();
        for port in &ports {
            let entry = not_responsible(&cluster, *port).await;
            let owner = responsible(entry, *port).await;
            let (before, owned) = (forwarded(entry).await, owns(entry, &owner).await);
            entry
                .ok(
                    "POST",
                    &format!("{path}?serviceName={service}&ip={IP}&port={port}&{NO_EXPIRY}"),
                )
                .await;
            let read = listed(entry, &list, service).await;
            assert!(
                read.contains(port),
                "{service}: {} does not show {port}: {read:?}",
                entry.address
            );
            assert_eq!(forwarded(entry).await, before + 1.0, "{service} {port}");
            assert_eq!(
                owns(entry, &owner).await,
                owned + 1,
                "{service} {port}: the responsible node owns it"
            );
        }
        all_show(
            &cluster.all(),
            service,
            &ports.iter().copied().collect(),
            DEADLINE,
        )
        .await;
        for port in &ports {
            let entry = not_responsible(&cluster, *port).await;
            entry
                .ok(
                    "DELETE",
                    &format!("{path}?serviceName={service}&ip={IP}&port={port}"),
                )
                .await;
            let read = listed(entry, &list, service).await;
            assert!(
                !read.contains(port),
                "{service}: {} still shows {port}",
                entry.address
            );
        }
        all_show(&cluster.all(), service, &Ports::new(), DEADLINE).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeats_are_forwarded_to_the_responsible_node() {
    let cluster = Cluster::start().await;
    for (service, port, path) in [
        ("one", 70, "/nacos/v1/ns/instance/beat"),
        ("two", 71, "/nacos/v2/ns/instance/beat"),
    ] {
        let entry = not_responsible(&cluster, port).await;
        let before = forwarded(entry).await;
        let light = entry
            .ok(
                "PUT",
                &format!("{path}?serviceName=DEFAULT_GROUP@@{service}&ip={IP}&port={port}"),
            )
            .await;
        assert!(light.contains("20404"), "the instance is unknown: {light}");
        let beat =
            json!({"ip": IP, "port": port, "cluster": "DEFAULT", "weight": 1.0, "metadata": {}})
                .to_string();
        let beat = beat
            .replace('"', "%22")
            .replace('{', "%7B")
            .replace('}', "%7D");
        entry
            .ok(
                "PUT",
                &format!("{path}?serviceName=DEFAULT_GROUP@@{service}&beat={beat}"),
            )
            .await;
        assert_eq!(
            entry.ports(service).await,
            Some(Ports::from([port])),
            "a full heartbeat registers the instance, and it is shown at once"
        );
        let light = entry
            .ok(
                "PUT",
                &format!("{path}?serviceName=DEFAULT_GROUP@@{service}&ip={IP}&port={port}"),
            )
            .await;
        assert!(light.contains("10200"), "{light}");
        assert_eq!(forwarded(entry).await, before + 3.0, "{service}");
        all_show(&cluster.all(), service, &Ports::from([port]), DEADLINE).await;
    }
    let entry = not_responsible(&cluster, 72).await;
    let before = forwarded(entry).await;
    let target = format!("/nacos/v3/client/ns/instance?serviceName=three&ip={IP}&port=72");
    entry.ok("POST", &target).await;
    entry.ok("POST", &format!("{target}&heartBeat=true")).await;
    assert_eq!(forwarded(entry).await, before + 2.0);
    all_show(&cluster.all(), "three", &Ports::from([72]), DEADLINE).await;
}
