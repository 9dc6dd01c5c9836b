//! Quotas of instances, configs and bytes for namespaces.

use serde_json::json;

use crate::support::{EmbeddedNode, Session, encoded, instance, named};

async fn start() -> EmbeddedNode {
    EmbeddedNode::start_with(|settings| {
        settings.instance_quota = "*=2, large=3".parse().ok();
        settings.config_quota = "small=1".parse().ok();
    })
    .await
}

#[tokio::test]
async fn a_full_namespace_takes_changes_but_no_new_instances() {
    let node = start().await;
    let path = |namespace, port, ephemeral| {
        format!(
            "/nacos/v1/ns/instance?namespaceId={namespace}&serviceName=s{port}&ip=127.0.0.1&\
             port={port}&ephemeral={ephemeral}"
        )
    };
    for (namespace, limit) in [("public", 2), ("other", 2), ("large", 3)] {
        for port in (1..=limit).chain(1..=limit) {
            node.ok("POST", &path(namespace, port, port != 2)).await;
        }
        for ephemeral in [true, false] {
            let (status, text) = node.http("POST", &path(namespace, 9, ephemeral)).await;
            assert!(
                status == 400 && text.contains("instance_quota"),
                "{status} {text}"
            );
        }
        node.ok("DELETE", &path(namespace, 1, true)).await;
        node.ok("POST", &path(namespace, 9, true)).await;
    }
    assert_eq!(node.stats().size.instances, 7);
    node.stop().await;
}

#[tokio::test]
async fn a_client_may_return_to_a_full_namespace() {
    let node = start().await;
    let mut sessions = Vec::new();
    for (port, code) in [(1, 0), (2, 0), (3, 400), (1, 0)] {
        let (session, body) = (
            Session::connect(&node).await,
            json!({"type": "registerInstance", "instance": instance(port)}),
        );
        let answer = session
            .client
            .call("InstanceRequest", &named("orders", body))
            .await
            .expect("an answer");
        assert_eq!(
            (answer.kind.as_str(), &answer.body["errorCode"]),
            ("InstanceResponse", &json!(code))
        );
        sessions.push(session);
    }
    node.stop().await;
}

#[tokio::test]
async fn a_full_namespace_takes_changes_but_no_new_configs() {
    let node = start().await;
    for (version, (namespace, id, expected)) in [
        ("small&tag=a", 1, 200),
        ("small&tag=a", 2, 400),
        ("small", 1, 200),
        ("small", 2, 400),
        ("small", 1, 200),
        ("free", 1, 200),
        ("free", 2, 200),
    ]
    .into_iter()
    .enumerate()
    {
        let (status, text) = node
            .http(
                "POST",
                &format!(
                    "/nacos/v1/cs/configs?tenant={namespace}&group=g&dataId={id}&content={version}"
                ),
            )
            .await;
        assert_eq!(
            (status, text.contains("config_quota")),
            (expected, expected == 400),
            "{text}"
        );
    }
    node.stop().await;
}

#[tokio::test]
async fn doctor_warns_before_a_namespace_has_no_bytes_left() {
    let node = EmbeddedNode::start_with(|settings| {
        settings.storage_quota = "shop=30000".parse().ok();
    })
    .await;
    let publish = async |namespace: &str, id: usize| {
        let path = format!("/nacos/v1/cs/configs?tenant={namespace}&group=g&dataId={id}&content=x");
        node.http("POST", &path).await
    };
    let warns = async || {
        let findings = node.ok("GET", "/roster/v1/doctor").await;
        findings.contains("storage-low")
    };

    // Each config counts with about 2.2 kB, so 13 of them fit.
    for id in 0..12 {
        assert_eq!(publish("shop", id).await.0, 200);
        if id == 8 {
            assert!(!warns().await);
        }
    }
    assert!(warns().await);

    publish("shop", 12).await;
    let (status, text) = publish("shop", 13).await;
    assert!(
        status == 400 && text.contains("storage_quota"),
        "{status} {text}"
    );
    assert_eq!(publish("other", 0).await.0, 200);
    node.stop().await;
}

#[tokio::test]
async fn a_large_health_check_is_rejected() {
    let node = EmbeddedNode::start().await;
    let register = "/nacos/v1/ns/instance?serviceName=web&ip=127.0.0.1&port=1&ephemeral=false";
    node.ok("POST", register).await;

    for (length, expected) in [(8_000, 200), (9_000, 400)] {
        let checker = json!({"type": "HTTP", "path": format!("/{}", "x".repeat(length))});
        let path = format!(
            "/nacos/v1/ns/cluster?serviceName=web&clusterName=DEFAULT&checkPort=1&\
             useInstancePort4Check=true&{}",
            encoded(&[("healthChecker", &checker.to_string())])
        );
        let (status, text) = node.http("PUT", &path).await;
        assert_eq!(
            (status, text.contains("the health check has")),
            (expected, expected == 400),
            "{text}"
        );
    }
    node.stop().await;
}
