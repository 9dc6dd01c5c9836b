//! A node that is cut off asks its clients to try another node, unless that would lock them out.

use std::time::{Duration, SystemTime};

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine as _};
use ring::hmac;
use roster_chaos::shim::{self, ShimFault};
use roster_harness::proxy::LinkCondition;
use roster_net::http::plaintext_client_builder;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use crate::support::{
    Cluster, DEADLINE, Node, POLL_PAUSE, Ports, RawClient, Watch, all_show, call, eventually,
    group, same_state,
};

const JAVA: &str = "Nacos-Java-Client:v2.5.1";
const RUST: &str = "Nacos-Rust-Client:0.8.3";
const TOKEN_KEY: [u8; 32] = [7; 32];

/// Whether a node, which must be ready, tells load balancers to prefer other nodes.
async fn is_degraded(node: &Node) -> bool {
    let client = plaintext_client_builder().build().expect("a client");
    let url = format!("http://{}/v3/console/health/readiness", node.address);
    let response = client.get(url).send().await.expect("answered");
    assert_eq!(response.status(), 200);
    response.headers().contains_key("x-envoy-degraded")
}

/// Sends a full heartbeat for port 3, and returns the status.
async fn beat(node: &Node, agent: &str) -> u16 {
    let client = plaintext_client_builder().build().expect("a client");
    let url = format!(
        "http://{}/nacos/v1/ns/instance/beat?serviceName=DEFAULT_GROUP@@orders&beat={}",
        node.address,
        json!({"ip": "10.0.0.1", "port": 3})
    );
    let response = client.put(url).header("user-agent", agent).send().await;
    response.expect("answered").status().as_u16()
}

async fn is_connected(client: &RawClient) -> bool {
    let answer = client.call("HealthCheckRequest", json!({})).await;
    answer.is_ok_and(|answer| answer["resultCode"] == 200)
}

/// Waits until the node ends a watch. Watchers are moved after all providers.
async fn wait_for_end(mut watch: Watch) {
    let end = async { while watch.next().await.is_some() {} };
    timeout(DEADLINE, end).await.expect("the watch ends");
}

/// A token of the admin that is not tied to a password, like one from single sign-on.
fn token_for(seconds: u64) -> String {
    let now = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970");
    let claims = json!({"sub": "nacos", "exp": now.as_secs() + seconds});
    let signed = [json!({"alg": "HS256"}), claims]
        .map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    let signature = hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA256, &TOKEN_KEY),
        signed.as_bytes(),
    );
    format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_kind_of_client_is_sent_away_and_served_if_it_returns() {
    let (cluster, links) = Cluster::start_linked().await;
    same_state(&cluster.all(), DEADLINE).await;
    let node = &cluster.nodes[0];
    let java = node.connect(JAVA).await;
    java.register("orders", 1).await;
    let rust = node.connect(RUST).await;
    rust.register("orders", 2).await;
    let watch = Watch::open(node.launch.port, "", "").await;

    let around = [(0, 1), (1, 0), (0, 2), (2, 0)];
    links.set(
        &around,
        LinkCondition {
            cut: true,
            ..LinkCondition::default()
        },
    );
    wait_for_end(watch).await;
    eventually("Java is asked to move", async || java.is_redirected()).await;
    assert!(is_connected(&java).await);
    assert!(!is_connected(&rust).await);
    assert!(is_degraded(node).await);
    drop(java);

    assert_eq!(beat(node, "curl/8.0").await, 200);
    assert_eq!(beat(node, "Nacos-Python-Client:v2.0.11").await, 503);
    assert_eq!(beat(node, "Nacos-Python-Client:v2.0.11").await, 200);
    let returned = node.connect(JAVA).await;
    assert_eq!(returned.subscribe("orders").await, Ports::from([1, 2, 3]));

    links.set(&around, LinkCondition::default());
    eventually("the node is preferred again", async || {
        !is_degraded(node).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_whose_token_ends_is_not_moved() {
    let settings: &[&str] = &["--auth", "on", "--admin-password", "long-enough"];
    let mut cluster = Cluster::launch(&[settings; 3]);
    let (node, others) = cluster.nodes.split_first_mut().expect("three nodes");
    node.wait_until_ready().await;

    let login = "/nacos/v1/auth/users/login?username=nacos&password=long-enough";
    eventually("the admin logs in", async || {
        node.call("POST", login, "").await.0 == 200
    })
    .await;
    let login: Value = serde_json::from_str(&node.ok("POST", login, "").await).expect("JSON");
    let admin = login["accessToken"].as_str().expect("a token");
    let target = format!("/roster/v1/access/key?accessToken={admin}");
    let key = json!({"key": BASE64_STANDARD.encode(TOKEN_KEY)});
    node.ok("POST", &target, &key.to_string()).await;

    let mut clients = Vec::new();
    for (token, stays) in [
        (token_for(100), true),
        (token_for(3_600), false),
        (admin.to_owned(), false),
    ] {
        let client = node.connect(RUST).await.with_token(token);
        client.register("orders", clients.len() as u16 + 1).await;
        clients.push((client, stays));
    }
    let watch = Watch::open(node.launch.port, "", admin).await;

    others.iter_mut().for_each(Node::kill);
    wait_for_end(watch).await;
    for (client, stays) in &clients {
        assert_eq!(is_connected(client).await, *stays);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_node_moves_no_client_that_might_lose_its_place() {
    let mut cluster = Cluster::start_with(&["--max-connections", "1"]).await;
    same_state(&cluster.all(), DEADLINE).await;
    let (node, others) = cluster.nodes.split_first_mut().expect("three nodes");
    let provider = node.connect(RUST).await;
    provider.register("orders", 1).await;
    let watch = Watch::open(node.launch.port, "", "").await;

    others.iter_mut().for_each(Node::kill);
    wait_for_end(watch).await;
    assert!(is_connected(&provider).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "half a minute; run by make verify-all"]
async fn full_disks_move_nobody_and_leave_all_nodes_in_the_balancer() {
    let directory = tempfile::tempdir().expect("a directory");
    let library = shim::install(directory.path()).expect("the shim");
    let cluster = Cluster::launch_with(&[&[], &[], &[]], Some(&library));
    cluster.wait_until_whole().await;
    same_state(&cluster.all(), DEADLINE).await;

    let mut providers = Vec::new();
    for (node, port) in cluster.nodes.iter().zip(1..) {
        let provider = node.connect(JAVA).await;
        provider.register("orders", port).await;
        providers.push(provider);
        node.start_fault(ShimFault::Full);
    }
    let living = Ports::from([1, 2, 3]);
    all_show(&cluster.all(), "orders", &living, DEADLINE).await;
    eventually("the quorum is lost", async || {
        let mut broken = 0;
        for node in &cluster.nodes {
            // The write fails. A node notices its full disk only when it writes.
            let _ = call(
                &node.address,
                "POST",
                "/nacos/v1/cs/configs",
                "dataId=a&group=g&content=x",
            )
            .await;
            broken += usize::from(
                group(node)
                    .await
                    .is_some_and(|raft| raft["part"] == "broken"),
            );
        }
        broken >= 2
    })
    .await;

    // An evacuation would begin within this time.
    let end = Instant::now() + Duration::from_secs(15);
    while Instant::now() < end {
        for (node, provider) in cluster.nodes.iter().zip(&providers) {
            assert!(!is_degraded(node).await);
            assert!(is_connected(provider).await && !provider.is_redirected());
            assert_eq!(node.ports("orders").await.as_ref(), Some(&living));
        }
        sleep(10 * POLL_PAUSE).await;
    }
}
