//! HTTP requests that gRPC clients and probes send. Both ports answer them.

use serde_json::json;

use crate::support::{EmbeddedNode, Session, instance, parsed};

#[tokio::test]
async fn both_ports_answer_probes_and_logins() {
    let node = EmbeddedNode::start().await;
    for port in node.server().addresses().map(|address| address.port()) {
        for path in [
            "/nacos/v1/console/health/liveness",
            "/nacos/v1/console/health/readiness",
        ] {
            assert_eq!(
                node.http_at(port, "GET", path).await,
                (200, "OK".to_owned())
            );
        }
        for path in [
            "/nacos/v3/admin/core/state/liveness",
            "/nacos/v3/admin/core/state/readiness",
        ] {
            let (status, body) = node.http_at(port, "GET", path).await;
            assert_eq!(
                (status, parsed(&body)["data"].clone()),
                (200, json!("ok")),
                "{path}"
            );
        }
        let (status, body) = node
            .http_at(port, "GET", "/nacos/v1/ns/operator/metrics")
            .await;
        assert_eq!(
            (status, parsed(&body)["status"].clone()),
            (200, json!("UP"))
        );
        for path in [
            "/nacos/v1/auth/login",
            "/nacos/v1/auth/users/login",
            "/nacos/v3/auth/user/login",
        ] {
            let (status, body) = node
                .http_at(port, "POST", &format!("{path}?username=u&password=p"))
                .await;
            assert_eq!(status, 200, "{path}: {body}");
            assert!(
                !parsed(&body)["accessToken"]
                    .as_str()
                    .expect("a token")
                    .is_empty()
            );
            assert_eq!(
                node.http_at(port, "POST", path).await.0,
                400,
                "{path} without a name"
            );
        }
        assert_eq!(node.http_at(port, "GET", "/nacos/v1/nothing").await.0, 404);
    }
    node.stop().await;
}

#[tokio::test]
async fn both_metrics_pages_count_instances_and_clients() {
    let node = EmbeddedNode::start().await;
    let session = Session::connect(&node).await;
    session.client.register("counted", instance(1)).await;
    let numbers = node
        .get("/nacos/v1/ns/operator/metrics?onlyStatus=false")
        .await;
    assert_eq!(numbers["serviceCount"], 1, "{numbers}");
    assert_eq!(numbers["instanceCount"], 1, "{numbers}");
    assert_eq!(numbers["connectionBasedClientCount"], 1, "{numbers}");
    let page = node.ok("GET", "/metrics").await;
    let gauge = |name: &str| {
        page.lines()
            .any(|line| line.starts_with(name) && !line.starts_with('#'))
    };
    for name in [
        "roster_connections",
        "roster_clients",
        "roster_services",
        "roster_instances",
        "roster_subscriptions",
    ] {
        assert!(gauge(name), "no {name} in\n{page}");
    }
    assert!(
        page.contains(r#"roster_grpc_requests_total{"#) && page.contains("InstanceRequest"),
        "{page}"
    );
    node.stop().await;
}

#[tokio::test]
async fn requests_are_counted_by_operation_api_and_status() {
    let node = EmbeddedNode::start().await;
    let register = "serviceName=counted&ip=10.0.0.1&port=80";
    for (method, path) in [
        ("POST", &*format!("/nacos/v1/ns/instance?{register}")),
        ("POST", "/nacos/v2/ns/instance"),
        ("PUT", "/nacos/v1/ns/instance/beat/"),
        ("GET", "/nacos/v1/console/health/liveness"),
        ("GET", "/nacos/v1/ns/nobody-serves-this"),
        ("GET", "/nobody-serves-this"),
        ("PUT", "/metrics"),
        ("GET", "/roster/v1/services"),
        ("GET", "/nacos/actuator/health"),
        ("HEAD", "/nacos/v1/ns/service/list"),
    ] {
        node.http(method, path).await;
    }
    let (_, page) = node.http("GET", "/metrics").await;
    for series in [
        r#"operation="registerInstance",api="v1",status="2xx""#,
        r#"operation="registerInstance",api="v2",status="4xx""#,
        r#"operation="beatInstance",api="v1",status="4xx""#,
        r#"operation="isLive",api="v1",status="2xx""#,
        r#"operation="unknown",api="none",status="4xx""#,
        r#"operation="unknown",api="none",status="5xx""#,
        r#"operation="listServices",api="native",status="2xx""#,
        r#"operation="isReady",api="none",status="2xx""#,
        r#"operation="rejected",api="v1",status="5xx""#,
    ] {
        assert!(
            page.contains(&format!("roster_http_requests_total{{{series}}}")),
            "no {series} in\n{page}"
        );
    }
    assert!(
        !page.contains("nobody-serves-this"),
        "callers must not create labels"
    );
    node.stop().await;
}
