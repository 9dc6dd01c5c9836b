//! Losses, dependencies and vanished services, and what users with few permissions see of them.

use serde_json::{Value, json};

use crate::{
    auth::{ask, done, log_in, signed, start_as_recorded},
    support::{Node, Session, eventually, instance, named, parsed},
};

#[tokio::test]
async fn a_vanished_service_is_found_with_its_missing_instances() {
    let node = Node::start().await;
    for ip in ["10.0.0.10", "10.0.0.5"] {
        node.ok(
            "POST",
            &format!("/nacos/v1/ns/instance?serviceName=orders&ip={ip}&port=80"),
        )
        .await;
    }
    node.ok(
        "POST",
        "/nacos/v1/ns/instance?serviceName=orders&ip=10.0.0.20&port=80&healthy=false",
    )
    .await;
    let ips = |list: &Value| {
        list.as_array()
            .expect("a list")
            .iter()
            .map(|one| one["ip"].clone())
            .collect::<Vec<_>>()
    };
    let listed = async || {
        node.get("/roster/v1/services/instances?service=orders")
            .await
    };
    assert_eq!(
        ips(&listed().await["instances"]),
        ["10.0.0.20", "10.0.0.5", "10.0.0.10"]
    );
    for ip in ["10.0.0.20", "10.0.0.10", "10.0.0.5"] {
        node.ok(
            "DELETE",
            &format!("/nacos/v1/ns/instance?serviceName=orders&ip={ip}&port=80"),
        )
        .await;
    }
    node.ok("DELETE", "/nacos/v1/ns/service?serviceName=orders")
        .await;
    assert_eq!(
        ips(&listed().await["missing"]),
        ["10.0.0.5", "10.0.0.10"],
        "the third one never served"
    );
    for query in ["text=ord", "failing=true"] {
        let found = node
            .get(&format!("/roster/v1/services/search?{query}"))
            .await;
        assert_eq!(
            (
                &found["services"][0]["vanished"],
                &found["totals"]["services"]
            ),
            (&json!(true), &json!(0)),
            "{found}"
        );
    }
    assert_eq!(
        node.get("/roster/v1/services/search").await["services"],
        json!([])
    );
    let page = node.ok("GET", "/console/service?service=orders").await;
    assert!(
        page.contains("idle\">Deregistered") && page.matches("<tr class=\"lost\"").count() == 2,
        "{page}"
    );
    node.stop().await;
}

#[tokio::test]
async fn a_team_sees_only_the_losses_and_callers_of_its_namespace() {
    let (node, admin) = start_as_recorded("an admin").await;
    let grant = async |body: Value| {
        ask(
            &node,
            "POST",
            "/roster/v1/access/grant",
            &admin,
            Some(&body),
        )
        .await
        .0
    };
    done(
        &node,
        "POST",
        "/nacos/v1/cs/configs?tenant=b&group=g&dataId=first&content=a",
        &admin,
    )
    .await;
    let team = json!({"role": "team-b", "namespace": "b", "action": "r", "user": "bea"});
    let with = |name: &str, value: &str| {
        let mut body = team.clone();
        (body["password"], body[name]) = ("a password".into(), value.into());
        body
    };
    for bad in [
        with("namespace", "*"),
        with("action", "x"),
        with("role", "ROLE_ADMIN"),
        with("namespace", ""),
    ] {
        assert_eq!(grant(bad.clone()).await, 400, "{bad}");
    }
    assert_eq!(
        (grant(with("action", "rw")).await, grant(team.clone()).await),
        (200, 200)
    );
    let bea = log_in(&node, "bea", "a password").await;
    let get = async |token: &str, path: &str| {
        ask(&node, "GET", &format!("/roster/v1{path}"), token, None)
            .await
            .1
    };
    done(
        &node,
        "POST",
        "/nacos/v3/auth/user?username=zed&password=a-password",
        &admin,
    )
    .await;
    let trail = get(&admin, "/access/audit").await;
    for target in ["role team-b of user bea", "user zed"] {
        assert!(
            trail.contains(&format!(r#""target":"{target}""#)),
            "{trail}"
        );
    }

    let write = ask(
        &node,
        "POST",
        "/nacos/v1/ns/service?serviceName=s&namespaceId=b",
        &bea,
        None,
    )
    .await;
    assert_eq!(write.0, 403, "the second grant replaced the first");

    let secret = Session::connect(&node).await;
    let register = named(
        "secret",
        json!({"type": "registerInstance", "instance": instance(80)}),
    );
    let subscribe =
        json!({"namespace": "b", "serviceName": "reports", "subscribe": true}).to_string();
    for (kind, body) in [
        ("InstanceRequest", register),
        ("SubscribeServiceRequest", subscribe),
    ] {
        secret
            .client
            .unary(signed(kind, &body, &admin))
            .await
            .expect("answered");
    }
    for service in ["reports&namespaceId=b", "secret-too"] {
        for method in ["POST", "DELETE"] {
            done(
                &node,
                method,
                &format!("/nacos/v1/ns/instance?ip=10.0.0.1&port=80&serviceName={service}"),
                &admin,
            )
            .await;
        }
    }
    for path in [
        "/losses",
        "/services/dependencies?namespace=b&service=reports",
        "/services/search?namespace=*&failing=true",
    ] {
        eventually(async || get(&admin, path).await.contains("secret").then_some(())).await;
        assert!(!get(&bea, path).await.contains("secret"), "{path}");
    }
    let losses = parsed(&get(&bea, "/losses").await);
    let text = losses["incidents"][0]["text"].as_str().expect("a sentence");
    assert!(
        text.starts_with("reports lost its only instance")
            && text.ends_with("1 client subscribes to it"),
        "{text}"
    );
    assert_eq!(
        parsed(&get(&bea, "/namespaces").await),
        json!([{"id": "b", "name": "b", "description": null, "created": false}])
    );
    node.stop().await;
}

#[tokio::test]
async fn a_weight_can_be_undone_after_its_instance_restarted() {
    let node = Node::start().await;
    let start = async || {
        let session = Session::connect(&node).await;
        let register = named(
            "orders",
            json!({"type": "registerInstance", "instance": instance(80)}),
        );
        session
            .client
            .unary(signed("InstanceRequest", &register, ""))
            .await
            .expect("answered");
        session
    };
    let page_with = async |text: &str| {
        eventually(async || {
            Some(node.ok("GET", "/console/service?service=orders").await)
                .filter(|page| page.contains(text))
        })
        .await
    };
    let first = start().await;
    let change = json!({"service": "orders", "ip": instance(80)["ip"], "port": 80, "weight": 100});
    assert_eq!(
        ask(
            &node,
            "POST",
            "/roster/v1/instances/override",
            "",
            Some(&change)
        )
        .await
        .0,
        200
    );
    drop(first);
    assert!(
        !page_with("<tr class=\"lost\"")
            .await
            .contains("/instances/override")
    );
    let _second = start().await;
    assert!(
        page_with("It inherited")
            .await
            .contains("/instances/override")
    );
    node.stop().await;
}

#[tokio::test]
async fn a_config_is_named_only_to_those_who_may_read_it() {
    let (node, admin) = start_as_recorded("an admin").await;
    for target in [
        "user?username=bea&password=a-password",
        "role?role=callers&username=bea",
        "permission?role=callers&resource=public:*:naming/*&action=r",
    ] {
        done(&node, "POST", &format!("/nacos/v3/auth/{target}"), &admin).await;
    }
    let bea = log_in(&node, "bea", "a-password").await;

    let process = Session::connect(&node).await;
    let register = json!({"type": "registerInstance", "instance": instance(80)});
    let config = json!({"group": "DEFAULT_GROUP", "dataId": "secret.yaml", "md5": ""});
    let listen = json!({"listen": true, "configListenContexts": [config]});
    for (kind, body) in [
        ("InstanceRequest", named("orders", register)),
        ("ConfigBatchListenRequest", listen.to_string()),
    ] {
        process
            .client
            .unary(signed(kind, &body, &admin))
            .await
            .expect("answered");
    }
    let change = json!({"dataId": "secret.yaml", "content": "a: 1"});
    ask(
        &node,
        "POST",
        "/roster/v1/configs/content",
        &admin,
        Some(&change),
    )
    .await;
    drop(process);

    for path in ["losses", "explain", "explain?service=orders"] {
        let target = format!("/roster/v1/{path}");
        let get = async |token: &str| ask(&node, "GET", &target, token, None).await.1;
        eventually(async || get(&admin).await.contains("secret.yaml").then_some(())).await;
        let seen = get(&bea).await;
        assert!(
            seen.contains("orders") && !seen.contains("secret"),
            "{seen}"
        );
    }
    node.stop().await;
}
