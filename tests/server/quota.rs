//! Quotas of instances and configs for namespaces.

use serde_json::json;

use crate::support::{Node, Session, instance, named};

async fn start() -> Node {
    Node::start_with(|settings| {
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
