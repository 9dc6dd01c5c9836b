//! `roster doctor` finds what is wrong with a cluster and its clients.

use serde_json::{Value, json};

use crate::support::{Cluster, DEADLINE, Node, doctor, same_state, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn doctor_names_what_is_wrong_and_what_to_do() {
    let mut cluster = Cluster::start().await;
    same_state(&cluster.all(), DEADLINE).await;
    assert_eq!(
        doctor(&cluster.nodes[0]).await,
        (Some(0), json!([])),
        "nothing is wrong"
    );

    // The group of the consumer is wrong.
    let client = cluster.nodes[1].connect("consumer").await;
    client.subscribe("orders").await;
    let register =
        "/nacos/v1/ns/instance?serviceName=orders&groupName=shop&ip=10.0.0.1&port=80&healthy=false";
    cluster.nodes[2].ok("POST", register, "").await;
    let problems = async |node: &Node| {
        let (code, findings) = doctor(node).await;
        let text = |found: &Value, name: &str| found[name].as_str().expect("a text").to_owned();
        let all = findings.as_array().expect("a list").iter();
        (
            code,
            all.map(|found| {
                (
                    text(found, "problem"),
                    text(found, "advice"),
                    found["nodes"].clone(),
                )
            })
            .collect::<Vec<_>>(),
        )
    };
    let failing = "clients call no instance of orders in group shop of namespace public, because \
                   all are unhealthy, disabled or without a weight (instances: 1)";
    let found = until("all nodes have the instance", DEADLINE, async || {
        let (code, found) = problems(&cluster.nodes[0]).await;
        let found_by_all = |nodes: &Value| {
            nodes
                .as_array()
                .is_some_and(|nodes| nodes.len() == cluster.nodes.len())
        };
        (code == Some(1)
            && found
                .iter()
                .any(|(problem, _, nodes)| problem == failing && found_by_all(nodes)))
        .then_some(found)
    });
    let found = found.await;
    let [_, (problem, advice, nodes)] = &found[..] else {
        panic!("{found:?}")
    };
    assert!(problem.ends_with(
        "subscribe to orders in group DEFAULT_GROUP of namespace public, but nobody registers it"
    ));
    assert!(
        advice.contains("orders in group shop of namespace public"),
        "{advice}"
    );
    assert_eq!(
        *nodes,
        json!([cluster.nodes[1].address]),
        "the node of the client"
    );

    let dead = cluster.nodes[2].address.clone();
    cluster.nodes[2].kill();
    until("the dead node is named", DEADLINE, async || {
        let (_, found) = problems(&cluster.nodes[0]).await;
        found
            .iter()
            .any(|(problem, ..)| problem.starts_with(&format!("{dead} is down")))
            .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_answers_for_all_nodes() {
    let cluster = Cluster::start().await;
    same_state(&cluster.all(), DEADLINE).await;
    let client = cluster.nodes[1].connect("consumer").await;
    client.subscribe("orders").await;
    for node in &cluster.nodes {
        let change =
            "/nacos/v1/ns/instance?serviceName=orders&ip=10.0.0.1&port=80&ephemeral=false&weight=2";
        node.ok("POST", change, "").await;
        let change = format!("/nacos/v1/ns/service?serviceName=of-{}", node.launch.port);
        node.ok("POST", &change, "").await;
    }
    let asked = &cluster.nodes[0];
    let ask = async |path: &str| asked.get(path).await.expect("answered");
    let audit = ask("/roster/v1/access/audit?operation=createService").await;
    let mut nodes: Vec<&str> = audit["changes"]
        .as_array()
        .expect("a list")
        .iter()
        .filter_map(|it| it["node"].as_str())
        .collect();
    nodes.sort();
    let mut all: Vec<&str> = cluster
        .nodes
        .iter()
        .map(|node| node.address.as_str())
        .collect();
    all.sort();
    assert_eq!(nodes, all, "{audit}");
    let found = ask("/roster/v1/clients?text=127.0.0").await;
    let [client] = found["clients"].as_array().expect("a list").as_slice() else {
        panic!("{found}")
    };
    assert_eq!(
        (&client["node"], &client["count"]),
        (&json!(cluster.nodes[1].address), &json!(1))
    );
    assert_eq!(client["services"][0]["name"], "orders");
}
