//! Searches for services over HTTP.

use serde_json::{Value, json};

use crate::support::{EmbeddedNode, Node, auth};

async fn search(node: &Node, query: &str) -> Value {
    node.get(&format!("/roster/v1/services/search?{query}"))
        .await
}

fn names(page: &Value) -> Vec<&str> {
    page["services"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|it| it["service"].as_str().expect("a name"))
        .collect()
}

#[tokio::test]
async fn services_are_found_by_name_address_and_metadata() {
    let node = EmbeddedNode::start().await;
    for (service, more) in [
        ("orders", "ip=10.0.0.1&port=80&metadata=zone%3Db"),
        ("old-orders", "ip=10.0.0.2&port=80&namespaceId=prod"),
        ("users", "ip=10.0.0.1&port=81&healthy=false"),
    ] {
        let target = format!("/nacos/v1/ns/instance?serviceName={service}&{more}");
        assert_eq!(node.http("POST", &target).await, (200, "ok".into()));
    }
    let expected = json!({"namespace": "public", "group": "DEFAULT_GROUP", "service": "orders", "instanceCount": 1, "healthyCount": 1, "readyCount": 1,
        "notCheckedCount": 0,
        "availability": {"availableCount": 1, "protectedCount": 0, "maintenanceCount": 0, "drainedCount": 0,
            "disabledCount": 0, "zeroWeightCount": 0, "unhealthyCount": 0, "failedOverCount": 0},
        "failing": false, "lostCount": 0, "vanished": false, "matching": "zone=b"});
    assert_eq!(
        search(&node, "query=zone%3Db+ord").await["services"],
        json!([expected])
    );
    for (query, expected) in [
        ("", &["orders", "users"][..]),
        ("namespace=*", &["old-orders", "orders", "users"]),
        ("query=ORDERS&namespace=*", &["old-orders", "orders"]),
        ("query=orders", &["orders"]),
        ("query=10.0.0.1", &["orders", "users"]),
        ("query=10.0.0.1:81", &["users"]),
        ("query=nothing", &[]),
    ] {
        assert_eq!(names(&search(&node, query).await), expected, "{query}");
    }
    assert_eq!(search(&node, "limit=1").await["totals"]["serviceCount"], 2);
    // The index follows what changes.
    node.instance("DELETE", "orders", 80, "").await;
    assert_eq!(names(&search(&node, "query=10.0.0.1").await), ["users"]);
    for wrong in ["failing=x", "namespace=%3F"] {
        assert_eq!(
            node.http("GET", &format!("/roster/v1/services/search?{wrong}"))
                .await
                .0,
            400,
            "{wrong}"
        );
    }
    node.stop().await;
}

#[tokio::test]
async fn a_user_finds_only_services_that_it_may_read() {
    let (node, admin) = auth::start_as_recorded("secret").await;
    for service in ["orders", "orders-archive"] {
        node.instance("POST", service, 80, &format!("&accessToken={admin}"))
            .await;
    }
    let ann = auth::user(
        &node,
        &admin,
        "ann",
        "public:DEFAULT_GROUP:naming/orders",
        "r",
    )
    .await;
    let found = search(&node, &format!("query=orders&accessToken={ann}")).await;
    assert_eq!(
        (names(&found), &found["totals"]),
        (vec!["orders"], &Value::Null),
        "totals would tell of the others"
    );
    let found = search(&node, &format!("query=orders&accessToken={admin}")).await;
    assert_eq!(
        (names(&found).len(), &found["totals"]["serviceCount"]),
        (2, &json!(2))
    );
    assert_eq!(node.http("GET", "/roster/v1/services/search").await.0, 401);
    node.stop().await;
}
