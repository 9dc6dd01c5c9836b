//! A node that restarts alone serves its old data, but does not deny a config that it has missed.

use serde_json::json;

use crate::support::{Cluster, config, eventually, has_config, publish_with_retries};

const NOT_FOUND: u64 = 300;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lone_node_denies_a_newer_config_only_to_sdks_that_could_not_start_otherwise() {
    let mut cluster = Cluster::start().await;
    publish_with_retries(&cluster.nodes[2], "old", "1").await;
    cluster.nodes[2].stop().await;
    publish_with_retries(&cluster.nodes[0], "newer", "2").await;
    cluster.nodes[0].kill();
    cluster.nodes[1].kill();

    let short_waits = [
        "--startup-sync-timeout",
        "1s",
        "--unstable-recovery-limit",
        "1s",
    ];
    cluster.nodes[2]
        .launch
        .more
        .extend(short_waits.map(str::to_owned));
    cluster.nodes[2].start_again();
    let lone = &cluster.nodes[2];
    lone.wait_until_ready().await;
    has_config(lone, "old", "1").await;

    for target in [
        "/nacos/v1/cs/configs?group=g&dataId=newer",
        "/nacos/v1/cs/configs?group=g&dataId=newer&show=all",
        "/nacos/v2/cs/config?group=g&dataId=newer",
        "/nacos/v3/client/cs/config?groupName=g&dataId=newer",
        "/nacos/v3/admin/cs/config?groupName=g&dataId=newer",
        "/roster/v1/configs/content?group=g&dataId=newer",
    ] {
        let (status, body) = lone.http("GET", target).await;
        assert_eq!(status, 503, "{target}: {body}");
        assert!(body.contains("may be outdated"), "{target}: {body}");
    }

    for (agent, code) in [
        ("Nacos-Java-Client:v2.5.1", 503),
        ("Nacos-Go-Client:v2.3.5", NOT_FOUND),
        ("Nacos-Python-Client:v3.2.0", NOT_FOUND),
    ] {
        let query = json!({"dataId": "newer", "group": "g"});
        let client = lone.connect(agent).await;
        let response = client.call("ConfigQueryRequest", query).await;
        assert_eq!(response.expect("answered")["errorCode"], code, "{agent}");
    }

    cluster.nodes[0].start_again();
    let lone = &cluster.nodes[2];
    has_config(lone, "newer", "2").await;
    eventually("the node knows what does not exist", async || {
        config(lone, "never").await.0 == 404
    })
    .await;
}
