//! Losses, dependencies and vanished services, and what users with few permissions see of them.

use serde_json::{Value, json};

use crate::support::{
    DEADLINE, EmbeddedNode, Session,
    auth::{ask, call_signed, done, log_in, post_json, read, signed, start_as_recorded},
    eventually, instance, named, parsed, until,
};

#[tokio::test]
async fn a_vanished_service_is_found_with_its_missing_instances() {
    let node = EmbeddedNode::start().await;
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
        ips(&listed().await["lost"]),
        ["10.0.0.5", "10.0.0.10"],
        "the third one never served"
    );
    for query in ["query=ord", "failing=true"] {
        let found = node
            .get(&format!("/roster/v1/services/search?{query}"))
            .await;
        assert_eq!(
            (
                &found["services"][0]["vanished"],
                &found["totals"]["serviceCount"]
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

const GRANT: &str = "/roster/v1/access/grant";

/// Starts a node with permissions, whose namespace `b` has a config. Returns a token of the admin.
async fn start_with_namespace_b() -> (EmbeddedNode, String) {
    let (node, admin) = start_as_recorded("an admin").await;
    let config = "/nacos/v1/cs/configs?tenant=b&group=g&dataId=first&content=a";
    done(&node, "POST", config, &admin).await;
    (node, admin)
}

/// A grant that creates the user `bea`, with this action in the namespace `b`.
fn grant_to_bea(action: &str) -> Value {
    json!({
        "role": "team-b", "namespace": "b", "action": action,
        "user": "bea", "password": "a password",
    })
}

#[tokio::test]
async fn a_grant_is_validated_and_audited_and_replaces_the_earlier_one() {
    let (node, admin) = start_with_namespace_b().await;

    for (name, value) in [
        ("namespace", "*"),
        ("action", "x"),
        ("role", "ROLE_ADMIN"),
        ("namespace", ""),
    ] {
        let mut bad = grant_to_bea("r");
        bad[name] = value.into();
        assert_eq!(post_json(&node, GRANT, &admin, &bad).await, 400, "{bad}");
    }

    let read_write = grant_to_bea("rw");
    let read_only = json!({"role": "team-b", "namespace": "b", "action": "r", "user": "bea"});
    assert_eq!(post_json(&node, GRANT, &admin, &read_write).await, 200);
    assert_eq!(post_json(&node, GRANT, &admin, &read_only).await, 200);

    let bea = log_in(&node, "bea", "a password").await;
    let service = "/nacos/v1/ns/service?serviceName=s&namespaceId=b";
    let (status, _) = ask(&node, "POST", service, &bea, None).await;
    assert_eq!(status, 403, "the second grant replaced the first");

    let new_user = "/nacos/v3/auth/user?username=zed&password=a-password";
    done(&node, "POST", new_user, &admin).await;
    let trail = read(&node, "/roster/v1/access/audit", &admin).await;
    for target in ["role team-b of user bea", "user zed"] {
        let member = format!(r#""target":"{target}""#);
        assert!(trail.contains(&member), "{trail}");
    }
    node.stop().await;
}

#[tokio::test]
async fn a_team_sees_only_the_losses_and_callers_of_its_namespace() {
    let (node, admin) = start_with_namespace_b().await;
    let status = post_json(&node, GRANT, &admin, &grant_to_bea("r")).await;
    assert_eq!(status, 200);
    let bea = log_in(&node, "bea", "a password").await;

    // A service of another namespace calls `reports`.
    let caller = Session::connect(&node).await;
    let register = json!({"type": "registerInstance", "instance": instance(80)});
    let register = named("secret", register);
    let subscribe = json!({"namespace": "b", "serviceName": "reports", "subscribe": true});
    call_signed(&caller, "InstanceRequest", &register, &admin).await;
    call_signed(&caller, "SubscribeServiceRequest", &subscribe, &admin).await;

    // Each namespace loses an instance.
    for service in ["reports&namespaceId=b", "secret-too"] {
        let target = format!("/nacos/v1/ns/instance?ip=10.0.0.1&port=80&serviceName={service}");
        done(&node, "POST", &target, &admin).await;
        done(&node, "DELETE", &target, &admin).await;
    }

    for path in [
        "/roster/v1/losses",
        "/roster/v1/services/dependencies?namespace=b&service=reports",
        "/roster/v1/services/search?namespace=*&failing=true",
    ] {
        let sees_secret = async |token: &str| read(&node, path, token).await.contains("secret");
        eventually("the admin sees the secret", async || {
            sees_secret(&admin).await
        })
        .await;
        assert!(!sees_secret(&bea).await, "{path}");
    }

    let losses = parsed(&read(&node, "/roster/v1/losses", &bea).await);
    let text = losses["incidents"][0]["message"]
        .as_str()
        .expect("a sentence");
    assert!(text.starts_with("reports lost its only instance"), "{text}");
    assert!(text.ends_with("1 client subscribes to it"), "{text}");

    assert_eq!(
        parsed(&read(&node, "/roster/v1/namespaces", &bea).await),
        json!({"namespaces": [{"id": "b", "name": "b", "description": null, "created": false,
            "anonymousAccess": false}]})
    );
    node.stop().await;
}

#[tokio::test]
async fn a_weight_can_be_undone_after_its_instance_restarted() {
    let node = EmbeddedNode::start().await;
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
        until("the page has the text", DEADLINE, async || {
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
        eventually("the admin sees the config", async || {
            get(&admin).await.contains("secret.yaml")
        })
        .await;
        let seen = get(&bea).await;
        assert!(
            seen.contains("orders") && !seen.contains("secret"),
            "{seen}"
        );
    }
    node.stop().await;
}

#[tokio::test]
async fn a_config_is_not_blamed_for_another_application_on_the_host() {
    let node = EmbeddedNode::start().await;
    let config = json!({"group": "DEFAULT_GROUP", "dataId": "billing.yaml", "md5": ""});
    let listen = json!({"listen": true, "configListenContexts": [config]});
    let listener = Session::of_app(&node, "billing").await;
    call_signed(&listener, "ConfigBatchListenRequest", &listen, "").await;

    // The application of the last provider is unknown, so it may be the listener.
    let mut processes = vec![listener];
    for (service, app, port) in [
        ("bills", "billing", 1),
        ("orders", "shop", 2),
        ("mail", "unknown", 3),
    ] {
        let provider = Session::of_app(&node, app).await;
        let instance = json!({"ip": "127.0.0.1", "port": port});
        let register = json!({"type": "registerInstance", "instance": instance});
        call_signed(&provider, "InstanceRequest", &named(service, register), "").await;
        processes.push(provider);
    }
    let change = json!({"dataId": "billing.yaml", "content": "a: 1"});
    assert_eq!(
        post_json(&node, "/roster/v1/configs/content", "", &change).await,
        200
    );
    drop(processes);

    let answer = async |service: &str| {
        let target = format!("/roster/v1/explain?service={service}");
        node.get(&target).await["answer"].to_string()
    };
    eventually("the change is a probable cause", async || {
        answer("bills").await.contains("received this change")
            && answer("mail").await.contains("received this change")
            && node.connections().await == 0
            && !answer("orders").await.contains("is registered")
    })
    .await;
    let other = answer("orders").await;
    assert!(!other.contains("received this change"), "{other}");
    node.stop().await;
}
