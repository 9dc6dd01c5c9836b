//! Requests of operators to one node that concern the whole cluster.

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::{
    Cluster, DEADLINE, Node, NodeProcess, SHORT_WRITE_TIMEOUT, call, eventually, leader, until,
};

async fn ask(node: &Node, method: &str, target: &str) -> Value {
    let body = node.ok(method, target).await;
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

const V1_SUBSCRIBERS: &str = "/nacos/v1/ns/service/subscribers?serviceName=orders";
const NATIVE_SUBSCRIBERS: &str = "/roster/v1/services/subscribers?service=orders";
/// The agents of six subscribers. Each node has two clients of the same program.
const AGENTS: [&str; 6] = ["v1", "v1", "v2", "v2", "v3", "v3"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_lists_the_subscribers_and_connections_of_all_nodes() {
    let cluster = Cluster::start_with(&["--unstable-peer-request-timeout", "5s"]).await;
    let mut clients = Vec::new();
    for (number, agent) in AGENTS.into_iter().enumerate() {
        let client = cluster.nodes[number / 2].connect(agent).await;
        client.subscribe("orders").await;
        clients.push(client);
    }

    for node in &cluster.nodes {
        let answer = ask(node, "GET", V1_SUBSCRIBERS).await;
        assert_eq!(answer["count"], 6, "{answer}");
        assert_eq!(apps(&answer["subscribers"], "agent"), AGENTS);

        for path in ["/nacos/v3/admin/ns", "/v3/console/ns"] {
            let list = format!("{path}/service/subscribers?serviceName=orders");
            let all = ask(node, "GET", &list).await;
            assert_eq!(all["data"]["totalCount"], 6, "{all}");
            assert_eq!(apps(&all["data"]["pageItems"], "agent").len(), 6, "{all}");

            let own = ask(node, "GET", &format!("{list}&aggregation=false")).await;
            assert_eq!(own["data"]["totalCount"], 2, "{own}");
        }

        let answer = ask(node, "GET", NATIVE_SUBSCRIBERS).await;
        assert_eq!(answer["count"], 6, "{answer}");
        assert_eq!(answer["unresponsiveNodes"], json!([]));
        assert_eq!(apps(&answer["subscribers"], "agent"), AGENTS);

        let answer = ask(node, "GET", "/nacos/v2/core/loader/cluster").await;
        assert_eq!(answer["completed"], true, "{answer}");
        assert_eq!(answer["total"], 6, "{answer}");
        assert_eq!(answer["min"], 2, "{answer}");
        assert_eq!(answer["max"], 2, "{answer}");
    }

    // A paused node is left out.
    let asked = &cluster.nodes[0];
    let paused = &cluster.nodes[2];
    // Each request waits for the paused node, so they are sent together.
    paused.signal(Signal::STOP);
    let (v1, native) = tokio::join!(
        ask(asked, "GET", V1_SUBSCRIBERS),
        ask(asked, "GET", NATIVE_SUBSCRIBERS)
    );
    paused.signal(Signal::CONT);

    assert_eq!(v1["count"], 4, "{v1}");
    assert_eq!(native["count"], 4, "{native}");
    assert_eq!(native["unresponsiveNodes"], json!([paused.address]));
    eventually("the log says so", async || {
        asked.log().contains("does not respond")
    })
    .await;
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
    for rejected in [
        command("resetRaftCluster", ""),
        command("transferLeader", "nobody"),
    ] {
        let (status, body) = call(next, "POST", &rejected, "").await.expect("answered");
        assert_eq!(status, 400, "{rejected}: {body}");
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
    let counts = async |node: &NodeProcess| {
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
async fn a_mistake_in_a_change_of_members_is_no_outage_at_any_node() {
    let cluster = Cluster::start().await;
    let led = leader(&cluster.nodes).await;
    let stranger = json!({"address": "127.0.0.1:9"}).to_string();
    let non_voter = json!({"address": cluster.nodes[(led + 1) % 3].address}).to_string();
    cluster.nodes[led]
        .ok_with("POST", "/roster/v1/cluster/demote", &non_voter)
        .await;

    for node in &cluster.nodes {
        for (method, path, body, expected) in [
            ("DELETE", "members?address=127.0.0.1:9", "", 404),
            ("POST", "promote", &stranger, 404),
            ("POST", "demote", &stranger, 404),
            ("POST", "leader", &stranger, 404),
            ("POST", "leader", &non_voter, 409),
        ] {
            let target = format!("/roster/v1/cluster/{path}");
            let (status, answer) = node.http_with(method, &target, body).await;
            assert_eq!(status, expected, "{method} {path}: {answer}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rejected_change_of_leader_says_why() {
    let mut cluster = Cluster::start_with(SHORT_WRITE_TIMEOUT).await;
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
    let (status, answer) = leader.http("DELETE", &remove).await;
    assert!(
        status == 503 && answer.contains("no living quorum"),
        "{status}: {answer}"
    );

    // For all that this node knows, the others have gone on without it and added the member.
    let stranger = "/roster/v1/cluster/members?address=127.0.0.1:9";
    let (status, answer) = leader.http("DELETE", stranger).await;
    assert!(
        status == 503 && answer.contains("no quorum confirms"),
        "{status}: {answer}"
    );
}
