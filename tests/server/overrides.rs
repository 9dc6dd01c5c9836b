//! What operators set on an instance: which values, and for how long.

use crate::support::{EmbeddedNode, Node};

async fn write(node: &Node, method: &str, more: &str) {
    node.instance(method, "orders", 80, &format!("&{more}"))
        .await;
}

/// None if lists do not have the instance.
async fn weight(node: &Node) -> Option<f64> {
    node.get("/nacos/v1/ns/instance/list?serviceName=orders")
        .await["hosts"][0]["weight"]
        .as_f64()
}

#[tokio::test]
async fn an_override_survives_a_quick_new_registration_unless_the_instance_is_persistent() {
    for (kind, expected) in [("ephemeral=true", None), ("ephemeral=false", Some(1.0))] {
        let node = EmbeddedNode::start().await;
        write(&node, "POST", kind).await;
        for _ in 0..3 {
            write(&node, "PUT", "enabled=false").await;
            assert_eq!(weight(&node).await, None, "{kind}");
            write(&node, "DELETE", kind).await;
            write(&node, "POST", kind).await;
            assert_eq!(weight(&node).await, expected, "{kind}");
        }
        node.stop().await;
    }
}

#[tokio::test]
async fn an_override_has_only_what_was_set_and_is_explained_as_inherited() {
    let node = EmbeddedNode::start().await;
    for method in ["PATCH", "PUT"] {
        write(&node, "POST", "weight=3").await;
        write(&node, method, "enabled=true").await;
        write(&node, "POST", "weight=5").await;
        assert_eq!(weight(&node).await, Some(5.0), "{method}");
    }
    write(&node, "PUT", "enabled=false").await;
    write(&node, "POST", "weight=5").await;
    let answer = node.get("/roster/v1/explain?service=orders").await["answer"].to_string();
    assert!(
        answer.contains("It inherited an earlier override for its address: disabled."),
        "{answer}"
    );
    node.stop().await;
}
