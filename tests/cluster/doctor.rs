//! `roster doctor` finds what is wrong with a cluster and its clients.

use serde_json::{Value, json};

use crate::support::{
    Cluster, DEADLINE, SHORT_SUSPECT_TIMEOUT, doctor, eventually, same_state, until,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn doctor_names_what_is_wrong_and_what_to_do() {
    let mut cluster = Cluster::start_with(SHORT_SUSPECT_TIMEOUT).await;
    same_state(&cluster.all(), DEADLINE).await;
    let report = until("all nodes answer in time", DEADLINE, async || {
        let (code, findings) = doctor(&cluster.nodes[0]).await;
        let mut all = findings.as_array().expect("a list").iter();
        let is_late = all.any(is_about_slowness);
        (!is_late).then_some((code, findings))
    })
    .await;
    assert_eq!(report, (Some(0), json!([])), "nothing is wrong");

    // The only instance is unhealthy, and its consumer looks for it in the wrong group.
    let consumer = cluster.nodes[1].connect("consumer").await;
    consumer.subscribe("orders").await;
    let register =
        "/nacos/v1/ns/instance?serviceName=orders&groupName=shop&ip=10.0.0.1&port=80&healthy=false";
    cluster.nodes[2].ok("POST", register).await;

    let findings = wait_until_all_find_the_unhealthy_service(&cluster).await;
    assert_eq!(findings.len(), 2, "{findings:?}");

    let finding = findings
        .iter()
        .find(|finding| finding["kind"] == "not-registered");
    let finding = finding.expect("the consumer is reported");
    let problem =
        "subscribe to orders in group DEFAULT_GROUP of namespace public, but nobody registers it";
    assert!(text(finding, "message").ends_with(problem), "{finding}");

    let meant = "orders in group shop of namespace public";
    assert!(text(finding, "advice").contains(meant), "{finding}");
    assert_eq!(finding["nodes"], json!([cluster.nodes[1].address]));

    // A dead node is named too.
    cluster.nodes[2].kill();

    let problem = format!("{} is down", cluster.nodes[2].address);
    eventually(&problem, async || {
        let (_, findings) = doctor(&cluster.nodes[0]).await;
        let mut findings = findings.as_array().expect("a list").iter();
        findings.any(|finding| text(finding, "message").starts_with(problem.as_str()))
    })
    .await;
}

fn text<'a>(finding: &'a Value, field: &str) -> &'a str {
    finding[field].as_str().expect("a text")
}

/// On a slow machine, nodes really miss the timeout for their answers, or are starved.
fn is_about_slowness(finding: &Value) -> bool {
    finding["kind"] == "no-response" || finding["kind"] == "starved"
}

/// Returns all findings.
async fn wait_until_all_find_the_unhealthy_service(cluster: &Cluster) -> Vec<Value> {
    let problem = "orders in group shop of namespace public has no available instance: \
                   all are unhealthy, disabled or have weight 0 (instances: 1)";
    let is_found_by_all = |finding: &Value| {
        let nodes = finding["nodes"].as_array().map(Vec::len);
        finding["message"] == problem && nodes == Some(cluster.nodes.len())
    };

    until("all nodes have the instance", DEADLINE, async || {
        let (code, findings) = doctor(&cluster.nodes[0]).await;
        let findings = findings.as_array().expect("a list").clone();
        let is_found = code == Some(1) && findings.iter().any(is_found_by_all);
        (is_found && !findings.iter().any(is_about_slowness)).then_some(findings)
    })
    .await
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
        node.ok("POST", change).await;
        let change = format!("/nacos/v1/ns/service?serviceName=of-{}", node.launch.port);
        node.ok("POST", &change).await;
    }
    let asked = &cluster.nodes[0];
    let ask = async |path: &str| asked.try_get(path).await.expect("answered");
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
    let found = ask("/roster/v1/clients?query=127.0.0").await;
    let [client] = found["clients"].as_array().expect("a list").as_slice() else {
        panic!("{found}")
    };
    assert_eq!(
        (&client["node"], &client["count"]),
        (&json!(cluster.nodes[1].address), &json!(1))
    );
    assert_eq!(client["services"][0]["service"], "orders");
}
