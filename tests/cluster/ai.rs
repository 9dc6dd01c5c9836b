//! The MCP registry on three nodes: concurrent releases, a frozen endpoint, and lost nodes.

use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::support::{
    Cluster, DEADLINE, FakeSdk, FreezableClient, SUSPICION_SETTINGS, eventually, leader, until,
};

const JAVA: &str = "Nacos-Java-Client:v3.1.1";

async fn call(client: &FakeSdk, kind: &str, body: Value) -> Value {
    client.call(kind, body).await.expect("answered")
}

/// Releases a version of `forecast`, and returns the id of the server.
async fn release(client: &FakeSdk, version: &str) -> Value {
    let release = json!({
        "serverSpecification": {"name": "forecast", "protocol": "mcp-sse", "version": version},
        "toolSpecification": {"tools": [{"name": "by-city"}]},
    });
    let mut answer = call(client, "ReleaseMcpServerRequest", release).await;
    assert_eq!(answer["resultCode"], 200, "{answer}");
    answer["mcpId"].take()
}

async fn register(client: &FakeSdk, port: u16) {
    let endpoint = json!({"mcpName": "forecast", "type": "registerEndpoint", "version": "1",
        "address": "127.0.0.5", "port": port});
    let answer = call(client, "McpServerEndpointRequest", endpoint).await;
    assert_eq!(answer["resultCode"], 200, "{answer}");
}

async fn query(client: &FakeSdk, version: &str) -> Value {
    let query = json!({"mcpName": "forecast", "version": version});
    call(client, "QueryMcpServerRequest", query).await
}

/// Waits until the latest version has exactly these endpoints, and returns the answer.
async fn wait_for_ports(client: &FakeSdk, ports: &[u16]) -> Value {
    until(
        &format!("the endpoints are {ports:?}"),
        DEADLINE,
        async || {
            let answer = query(client, "").await;
            let endpoints = answer["mcpServerDetailInfo"]["backendEndpoints"].as_array()?;
            let shown: Value = endpoints.iter().map(|one| one["port"].clone()).collect();
            (shown == json!(ports)).then_some(answer)
        },
    )
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_that_start_together_share_one_entry_that_outlives_the_leader() {
    let mut cluster = Cluster::start().await;
    let clients = join_all(cluster.nodes.iter().map(|node| node.connect(JAVA))).await;

    let starts = clients.iter().zip(1..).map(async |(client, port)| {
        let id = release(client, "1").await;
        register(client, port).await;
        id
    });
    let ids = join_all(starts).await;
    assert!(ids.iter().all(|id| *id == ids[0]), "{ids:?}");

    // No release loses the version of another one, and no node says that it does not exist.
    let versions = ["2", "3", "4"];
    join_all(
        clients
            .iter()
            .zip(versions)
            .map(|(client, version)| release(client, version)),
    )
    .await;
    for client in &clients {
        for version in versions {
            eventually("the version is served", async || {
                let answer = query(client, version).await;
                assert_ne!(answer["errorCode"], 404, "{answer}");
                answer["resultCode"] == 200
            })
            .await;
        }
    }
    let answers = join_all(
        clients
            .iter()
            .map(|client| wait_for_ports(client, &[1, 2, 3])),
    )
    .await;
    assert!(
        answers.iter().all(|answer| *answer == answers[0]),
        "{answers:?}"
    );
    let list = cluster.nodes[0].get("/nacos/v3/admin/ai/mcp/list").await;
    assert_eq!(list["data"]["totalCount"], 1);

    // The last node serves what it has, but cannot know what else exists.
    let dead = leader(&cluster.nodes).await;
    let last = (dead + 1) % 3;
    cluster.nodes[dead].kill();
    cluster.nodes[(dead + 2) % 3].kill();
    let served = query(&clients[last], "2").await;
    assert_eq!(
        served["mcpServerDetailInfo"]["toolSpec"]["tools"][0]["name"],
        "by-city"
    );
    assert_eq!(query(&clients[last], "5").await["errorCode"], 503);
    let unknown = "/nacos/v3/admin/ai/a2a?agentName=nobody";
    assert_eq!(cluster.nodes[last].http("GET", unknown).await.0, 503);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_endpoint_is_left_out_until_it_answers() {
    let cluster = Cluster::start_with(&SUSPICION_SETTINGS).await;
    let frozen = FreezableClient::connect(&cluster.nodes[0], JAVA).await;
    let living = [
        cluster.nodes[0].connect(JAVA).await,
        cluster.nodes[1].connect(JAVA).await,
    ];
    for (client, port) in [(&frozen.client, 1), (&living[0], 2), (&living[1], 3)] {
        release(client, "1").await;
        register(client, port).await;
    }
    let reader = cluster.nodes[2].connect(JAVA).await;
    wait_for_ports(&reader, &[1, 2, 3]).await;

    frozen.freeze();
    wait_for_ports(&reader, &[2, 3]).await;
    frozen.thaw();
    wait_for_ports(&reader, &[1, 2, 3]).await;
}
