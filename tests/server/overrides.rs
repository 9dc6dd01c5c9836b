//! What operators set on an instance: which values, and for how long.

use serde_json::json;

use crate::support::{EmbeddedNode, Node, Session, auth::post_json, eventually, instance};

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

#[tokio::test]
async fn a_state_is_blamed_on_the_change_that_began_it_and_can_be_undone_after_a_reconnect() {
    for (name, value, blame) in [
        ("enabled", json!(false), "disabled it."),
        ("weight", json!(0), "changed the weight from 1 to 0."),
    ] {
        let node = EmbeddedNode::start().await;
        let explain = async || node.get("/roster/v1/explain?service=orders").await;
        let first = Session::connect(&node).await;
        first.client.register("orders", instance(80)).await;
        for (name, value) in [(name, value), ("metadata", json!({"owner": "Bob"}))] {
            let change =
                json!({"service": "orders", "ip": instance(80)["ip"], "port": 80, name: value});
            let path = "/roster/v1/instances/override";
            assert_eq!(post_json(&node, path, "", &change).await, 200);
        }
        let answer = explain().await["answer"].to_string();
        assert!(answer.contains(blame), "{answer}");

        // As after a restart of the nodes, the old connection ends after the new one has begun.
        let second = Session::connect(&node).await;
        second.client.register("orders", instance(80)).await;
        drop(first);
        eventually("the old registration ends", async || {
            explain().await["events"].to_string().contains(r#""ended""#)
        })
        .await;

        let answer = explain().await["answer"].to_string();
        assert!(answer.contains(blame), "{answer}");
        let page = node.ok("GET", "/console/service?service=orders").await;
        assert!(page.contains("/instances/override"), "{name} has no Undo");
        node.stop().await;
    }
}
