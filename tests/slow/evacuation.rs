//! A node that is cut off does not send its clients away if that would lock them out.

use std::time::{Duration, SystemTime};

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine as _};
use ring::hmac;
use roster_chaos::shim::{self, ShimFault};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::support::{
    Cluster, DEADLINE, NodeProcess, POLL_PAUSE, Ports, Watch, all_show, call,
    evacuation::{is_connected, is_degraded, wait_for_end},
    eventually, group, same_state,
};

const JAVA: &str = "Nacos-Java-Client:v2.5.1";
const PYTHON: &str = "Nacos-Python-Client:v3.2.0";
const TOKEN_KEY: [u8; 32] = [7; 32];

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
async fn a_client_whose_token_ends_is_not_moved() {
    let settings: &[&str] = &["--auth", "on", "--admin-password", "long-enough"];
    let mut cluster = Cluster::launch(&[settings; 3]);
    let (node, others) = cluster.nodes.split_first_mut().expect("three nodes");
    node.wait_until_ready().await;

    let login = "/nacos/v1/auth/users/login?username=nacos&password=long-enough";
    eventually("the admin logs in", async || {
        node.http("POST", login).await.0 == 200
    })
    .await;
    let login: Value = serde_json::from_str(&node.ok("POST", login).await).expect("JSON");
    let admin = login["accessToken"].as_str().expect("a token");
    let target = format!("/roster/v1/access/token-key?accessToken={admin}");
    let key = json!({"key": BASE64_STANDARD.encode(TOKEN_KEY)});
    node.ok_with("POST", &target, &key.to_string()).await;

    let mut clients = Vec::new();
    for (token, stays) in [
        (token_for(100), true),
        (token_for(3_600), false),
        (admin.to_owned(), false),
    ] {
        let client = node.connect(PYTHON).await.with_token(token);
        client.register("orders", clients.len() as u16 + 1).await;
        clients.push((client, stays));
    }
    let watch = Watch::open(node.launch.port, "", admin).await;

    others.iter_mut().for_each(NodeProcess::kill);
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
    let provider = node.connect(PYTHON).await;
    provider.register("orders", 1).await;
    let watch = Watch::open(node.launch.port, "", "").await;

    others.iter_mut().for_each(NodeProcess::kill);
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
                    .is_some_and(|raft| raft["state"] == "broken"),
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
