//! Requests of operators to one node that concern the whole cluster.

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::{Cluster, DEADLINE, Node, call, eventually, leader, until};

async fn ask(node: &Node, method: &str, target: &str) -> Value {
    let body = node.ok(method, target, "").await;
    serde_json::from_str(&body).unwrap_or(Value::String(body))
}

/// The sorted texts of the member `name` of all subscribers.
fn apps(list: &Value, name: &str) -> Vec<String> {
    let mut all: Vec<String> = list
        .as_array()
        .expect("a list")
        .iter()
        .map(|one| one[name].as_str().expect("a name").to_owned())
        .collect();
    all.sort();
    all
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_lists_the_subscribers_and_connections_of_all_nodes() {
    let mut cluster = Cluster::start().await;
    let mut clients = Vec::new();
    for (node, version) in cluster.nodes.iter().zip(["v1", "v2", "v3"]) {
        // Two clients of the same program.
        for _ in 0..2 {
            let client = node.connect(version).await;
            client.subscribe("orders").await;
            clients.push(client);
        }
    }
    for node in &cluster.nodes {
        let v1 = ask(
            node,
            "GET",
            "/nacos/v1/ns/service/subscribers?serviceName=orders",
        )
        .await;
        assert_eq!(
            (&v1["count"], apps(&v1["subscribers"], "agent")),
            (
                &json!(6),
                ["v1", "v1", "v2", "v2", "v3", "v3"]
                    .map(String::from)
                    .to_vec()
            )
        );
        for path in ["/nacos/v3/admin/ns", "/v3/console/ns"] {
            let list = format!("{path}/service/subscribers?serviceName=orders");
            let all = &ask(node, "GET", &list).await["data"];
            assert_eq!(
                (&all["totalCount"], apps(&all["pageItems"], "agent").len()),
                (&json!(6), 6),
                "{all}"
            );
            let own = &ask(node, "GET", &format!("{list}&aggregation=false")).await["data"];
            assert_eq!(own["totalCount"], 2, "{own}");
        }
        let readers = ask(
            node,
            "GET",
            "/roster/v1/services/subscribers?service=orders",
        )
        .await;
        assert_eq!(
            (&readers["count"], &readers["silentNodes"]),
            (&json!(6), &json!([]))
        );
        assert_eq!(
            apps(&readers["subscribers"], "agent"),
            ["v1", "v1", "v2", "v2", "v3", "v3"]
        );
        let connections = ask(node, "GET", "/nacos/v2/core/loader/cluster").await;
        assert_eq!(
            (&connections["total"], &connections["completed"]),
            (&json!(6), &json!(true)),
            "{connections}"
        );
        assert_eq!(
            (&connections["max"], &connections["min"]),
            (&json!(2), &json!(2)),
            "{connections}"
        );
    }
    cluster.nodes[2].signal(Signal::STOP);
    // Each request waits for the paused node. After the first one it may already count as down.
    let get = |target| ask(&cluster.nodes[0], "GET", target);
    let (left, readers) = tokio::join!(
        get("/nacos/v1/ns/service/subscribers?serviceName=orders"),
        get("/roster/v1/services/subscribers?service=orders")
    );
    assert_eq!(
        left["count"], 4,
        "a node that does not answer is left out: {left}"
    );
    assert!(
        cluster.nodes[0].log().contains("does not respond"),
        "the log says so"
    );
    assert_eq!(
        (&readers["count"], &readers["silentNodes"]),
        (&json!(4), &json!([cluster.nodes[2].address]))
    );
    cluster.nodes[2].signal(Signal::CONT);
    for node in &mut cluster.nodes {
        node.kill();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_names_the_raft_leader_and_takes_commands_for_the_raft_group() {
    let cluster = Cluster::start().await;
    let led = leader(&cluster.nodes).await;
    let next = &cluster.nodes[(led + 1) % 3].address;
    let named = async |leader: &str| {
        for node in &cluster.nodes {
            for path in [
                "/v1/core/cluster/nodes",
                "/v2/core/cluster/node/list",
                "/v3/admin/core/cluster/node/list",
            ] {
                let nodes = ask(node, "GET", &format!("/nacos{path}")).await;
                for one in nodes["data"].as_array().filter(|all| all.len() == 3)? {
                    let group = &one["extendInfo"]["raftMetaData"]["metaDataMap"]["naming_persistent_service_v2"];
                    if group["leader"] != leader
                        || group["raftGroupMember"].as_array().map(Vec::len) != Some(3)
                    {
                        return None;
                    }
                }
            }
        }
        Some(())
    };
    until("all nodes name the leader", DEADLINE, async || {
        named(&cluster.nodes[led].address).await
    })
    .await;
    let command = |command: &str, value: &str| {
        format!(
            "/nacos/v3/admin/core/ops/raft?groupId=naming_persistent_service_v2&command={command}&\
             value={value}"
        )
    };
    ask(&cluster.nodes[led], "POST", &command("doSnapshot", "")).await;
    ask(
        &cluster.nodes[led],
        "POST",
        &command("transferLeader", next),
    )
    .await;
    until("all nodes name the new leader", DEADLINE, async || {
        named(next).await
    })
    .await;
    for refused in [
        command("resetRaftCluster", ""),
        command("transferLeader", "nobody"),
    ] {
        let (status, body) = call(next, "POST", &refused, "").await.expect("answered");
        assert_eq!(status, 400, "{refused}: {body}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn smart_reload_moves_clients_away_from_the_node_with_most_connections() {
    let cluster = Cluster::start().await;
    let mut clients = Vec::new();
    for _ in 0..6 {
        clients.push(cluster.nodes[0].connect("Nacos-Java-Client:v2.5.1").await);
    }
    // Asks another node than the one with too many connections.
    ask(
        &cluster.nodes[1],
        "POST",
        "/nacos/v3/admin/core/loader/smartReloadCluster?loaderFactor=0",
    )
    .await;
    let redirected = || {
        clients
            .iter()
            .filter(|client| client.is_redirected())
            .count()
    };
    eventually(
        "four of six clients are told to connect elsewhere",
        async || redirected() == 4,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_node_counts_all_clients_by_kind_and_marks_its_own() {
    let cluster = Cluster::start().await;
    let client = cluster.nodes[0].connect("Nacos-Java-Client:v2.5.1").await;
    client.register("orders", 1).await;
    let counts = async |node: &Node| {
        let all = ask(
            node,
            "GET",
            "/nacos/v1/ns/operator/metrics?onlyStatus=false",
        )
        .await;
        let count = |name: &str| all[name].as_u64();
        Some((
            count("connectionBasedClientCount")?,
            count("ephemeralIpPortClientCount")?,
            count("responsibleClientCount"),
        ))
    };
    for (node, own) in cluster.nodes.iter().zip([Some(1), None, None]) {
        until("the client is counted", DEADLINE, async || {
            (counts(node).await? == (1, 0, own)).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_change_of_leader_says_why() {
    let mut cluster = Cluster::start().await;
    let led = leader(&cluster.nodes).await;
    let (next, last) = ((led + 1) % 3, (led + 2) % 3);
    let dead = cluster.nodes[next].address.clone();
    cluster.nodes[next].kill();
    let body = json!({ "address": dead }).to_string();
    let leader = &cluster.nodes[led].address;
    let (status, answer) = call(leader, "POST", "/roster/v1/cluster/leader", &body)
        .await
        .expect("answered");
    assert!(
        status == 503 && answer.contains(&format!("{dead} cannot lead")),
        "{status}: {answer}"
    );
    let group = ask(&cluster.nodes[led], "GET", "/roster/v1/cluster").await;
    assert_eq!(group["raft"]["leader"], **leader, "nothing was changed");

    cluster.nodes[last].kill();
    let leader = &cluster.nodes[led];
    let remove = format!("/roster/v1/cluster/members?address={dead}");
    let (status, answer) = leader.call("DELETE", &remove, "").await;
    assert!(
        status == 503 && answer.contains("no living quorum"),
        "{status}: {answer}"
    );
}
