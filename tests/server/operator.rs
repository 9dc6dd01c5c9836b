//! Requests of operators, as far as there are no recordings.

use serde_json::{Value, json};

use crate::support::{EmbeddedNode, HttpConnection, HttpRequest, Session, parsed};

#[tokio::test]
async fn a_stopping_node_is_alive_but_not_ready() {
    let node = EmbeddedNode::start().await;
    let kept = HttpConnection::new(node.http_port());
    let probes = [
        "/nacos/v1/console/health/",
        "/nacos/v2/console/health/",
        "/nacos/v3/admin/core/state/",
    ];
    for probe in probes {
        assert_eq!(kept.ask("GET", &format!("{probe}readiness")).await.0, 200);
    }
    node.stop().await;
    for probe in probes {
        let (status, body) = kept.ask("GET", &format!("{probe}readiness")).await;
        assert!(
            status == 500 && body.contains("naming not in readiness"),
            "{probe}: {status} {body}"
        );
        assert_eq!(kept.ask("GET", &format!("{probe}liveness")).await.0, 200);
    }
}

#[tokio::test]
async fn clients_get_the_switches_that_operators_set() {
    let node = EmbeddedNode::start().await;
    let switches = "/nacos/v3/admin/ns/ops/switches";
    node.ok(
        "PUT",
        &format!("{switches}?entry=clientBeatInterval&value=6000"),
    )
    .await;
    node.ok(
        "PUT",
        &format!("{switches}?entry=pushCacheMillis&value=20000&debug=true"),
    )
    .await;
    let beat = "/nacos/v1/ns/instance/beat?serviceName=s&ip=10.0.0.1&port=1";
    assert_eq!(
        parsed(&node.ok("PUT", beat).await)["clientBeatInterval"],
        6_000,
        "also in an empty list"
    );
    node.ok(
        "POST",
        "/nacos/v1/ns/instance?serviceName=s&ip=10.0.0.1&port=1",
    )
    .await;
    assert_eq!(
        parsed(&node.ok("PUT", beat).await)["clientBeatInterval"],
        6_000
    );
    let own = "serviceName=s&ip=10.0.0.2&port=1";
    let metadata = "metadata=preserved.heart.beat.interval%3D7000";
    node.ok("POST", &format!("/nacos/v1/ns/instance?{own}&{metadata}"))
        .await;
    let beat = parsed(
        &node
            .ok("PUT", &format!("/nacos/v1/ns/instance/beat?{own}"))
            .await,
    );
    assert_eq!(
        beat["clientBeatInterval"], 7_000,
        "the interval of the instance has priority"
    );
    assert_eq!(
        node.get("/nacos/v1/ns/instance/list?serviceName=s").await["cacheMillis"],
        20_000
    );
    let session = Session::connect(&node).await;
    let query = json!({"serviceName": "s", "groupName": "DEFAULT_GROUP", "namespace": "public"});
    let answer = session
        .client
        .call("ServiceQueryRequest", query.to_string())
        .await
        .expect("answered")
        .body;
    assert_eq!(answer["serviceInfo"]["cacheMillis"], 20_000, "{answer}");
    node.stop().await;
}

#[tokio::test]
async fn a_namespace_without_an_id_gets_a_new_one() {
    let node = EmbeddedNode::start().await;
    for create in [
        "/nacos/v1/console/namespaces?customNamespaceId=&namespaceName=a",
        "/nacos/v2/console/namespace?namespaceId=&namespaceName=a",
        "/nacos/v3/admin/core/namespace?namespaceId=%20&namespaceName=a",
        "/nacos/v3/console/core/namespace?namespaceName=a",
    ] {
        node.ok("POST", create).await;
    }
    let all = node.get("/nacos/v3/admin/core/namespace/list").await;
    let ids: Vec<&str> = all["data"]
        .as_array()
        .expect("a list")
        .iter()
        .filter_map(|it| it["namespace"].as_str())
        .collect();
    assert_eq!((ids.len(), ids[0]), (5, "public"));
    assert!(ids[1..].iter().all(|id| id.len() == 36), "{ids:?}");
    assert!(
        (1..5).all(|at| !ids[at + 1..].contains(&ids[at])),
        "{ids:?}"
    );
    node.stop().await;
}

#[tokio::test]
async fn invalid_names_of_namespaces_are_rejected() {
    let node = EmbeddedNode::start().await;
    let long = |characters: usize| "n".repeat(characters);
    for (query, words) in [
        (
            format!("namespaceId={}&namespaceName=a", long(129)),
            "too long namespaceId, over 128",
        ),
        (
            format!("namespaceId=a&namespaceName=a&namespaceDesc={}", long(257)),
            "too long namespaceDesc, over 256",
        ),
        (
            format!("namespaceId=a&namespaceName={}", long(257)),
            "contains illegal char",
        ),
    ] {
        let (status, body) = node
            .http("POST", &format!("/nacos/v3/admin/core/namespace?{query}"))
            .await;
        assert_eq!(status, 400, "{query}");
        let body = parsed(&body);
        assert_eq!(body["code"], 22_000, "{body}");
        assert!(
            body["data"].as_str().expect("a text").contains(words),
            "{body}"
        );
    }
    node.stop().await;
}

#[tokio::test]
async fn a_single_node_is_listed_as_the_whole_cluster() {
    let node = EmbeddedNode::start().await;
    let here = format!("127.0.0.1:{}", node.http_port());
    for path in ["/serverlist", "/nacos/serverlist?namespace=a"] {
        assert_eq!(node.http("GET", path).await, (200, format!("{here}\n")));
    }
    let shown = async |path: String| node.get(&path).await["data"].as_array().map(Vec::len);
    assert_eq!(
        shown("/nacos/v3/admin/core/cluster/node/list?address=127.0".to_owned()).await,
        Some(1)
    );
    assert_eq!(
        shown("/nacos/v3/admin/core/cluster/node/list?address=27.0".to_owned()).await,
        Some(0)
    );
    assert_eq!(
        shown(format!(
            "/nacos/v1/core/cluster/nodes?keyword={}",
            node.http_port()
        ))
        .await,
        Some(1)
    );
    node.stop().await;
}

#[tokio::test]
async fn clients_above_a_limit_are_sent_to_another_node() {
    let node = EmbeddedNode::start().await;
    let java = async || Session::of_sdk(&node, "Nacos-Java-Client:v2.5.1").await;
    let sessions = [java().await, java().await];
    let reload = "/nacos/v3/admin/core/loader/reloadCurrent?count=1&redirectAddress=10.0.0.9:8848";
    node.ok("POST", reload).await;
    node.until(|_| sessions.iter().any(|session| reset_to(session).is_some()))
        .await;
    let told: Vec<Value> = sessions.iter().filter_map(reset_to).collect();
    assert_eq!(told, [json!("10.0.0.9")], "one of two clients");
    let rejected = node
        .http(
            "POST",
            "/nacos/v3/admin/core/loader/reloadCurrent?count=1&redirectAddress=nowhere",
        )
        .await;
    assert_eq!(rejected.0, 400, "{}", rejected.1);
    node.stop().await;
}

#[tokio::test]
async fn only_clients_that_move_cleanly_are_rebalanced() {
    let node = EmbeddedNode::start().await;
    let mut sessions = Vec::new();
    for sdk in ["Java", "Go", "CSharp", "Python", "Unknown"] {
        sessions.push(Session::of_sdk(&node, &format!("Nacos-{sdk}-Client:v3.2.0")).await);
    }

    // An operator who empties the node also moves the clients about which nothing is known.
    for (count, target, expected) in [
        (1, "10.0.0.1", [true, true, false, false, false]),
        (0, "10.0.0.2", [true, true, false, false, true]),
    ] {
        let reload = format!(
            "/nacos/v3/admin/core/loader/reloadCurrent?count={count}&redirectAddress={target}:8848"
        );
        node.ok("POST", &reload).await;

        let is_asked = |session: &Session| reset_to(session) == Some(json!(target));
        node.until(|_| sessions.iter().map(is_asked).eq(expected))
            .await;
    }
    node.stop().await;
}

/// The address in the last request to connect to another node.
fn reset_to(session: &Session) -> Option<Value> {
    let all = session.stream.received();
    all.iter()
        .rfind(|message| message.kind == "ConnectResetRequest")
        .map(|message| message.body["serverIp"].clone())
}

#[tokio::test]
async fn operations_with_a_json_body_also_accept_a_form() {
    let node = EmbeddedNode::start().await;

    for (content_type, body, status) in [
        (
            "application/json",
            r#"{"logName":"core","logLevel":"INFO"}"#,
            200,
        ),
        (
            "application/x-www-form-urlencoded",
            "logName=core&logLevel=INFO",
            200,
        ),
        ("application/json", r#"{"logName":"core"}"#, 400),
        ("application/json", "{", 400),
    ] {
        let answer = HttpRequest::new("PUT", "/nacos/v3/admin/core/ops/log")
            .body(content_type, body.as_bytes())
            .to(&node)
            .await;
        assert_eq!(answer.status, status, "{body}");
    }
    node.stop().await;
}

#[tokio::test]
async fn v1_answers_a_wrong_method_like_an_unknown_path() {
    let node = EmbeddedNode::start().await;
    let list = "ns/instance/list?serviceName=s";
    for (method, v1, v2) in [
        ("HEAD", 501, 200),
        ("OPTIONS", 501, 200),
        ("POST", 501, 405),
    ] {
        assert_eq!(
            node.http(method, &format!("/nacos/v1/{list}")).await.0,
            v1,
            "{method}"
        );
        assert_eq!(
            node.http(method, &format!("/nacos/v2/{list}")).await.0,
            v2,
            "{method}"
        );
    }
    let answer = HttpRequest::new("GET", "/nacos").to(&node).await;
    assert_eq!(
        (answer.status, answer.header("location")),
        (302, Some("/nacos/"))
    );
    node.stop().await;
}

#[tokio::test]
async fn commands_for_the_raft_group_have_an_effect_or_are_rejected() {
    let node = EmbeddedNode::start().await;
    let this = format!("127.0.0.1:{}", node.http_port());
    let group = "naming_persistent_service_v2";
    for path in [
        "/nacos/v1/core/ops/raft",
        "/nacos/v2/core/ops/raft",
        "/nacos/v3/admin/core/ops/raft",
    ] {
        let command = async |body: Value| {
            let answer = HttpRequest::new("POST", path).json(&body).to(&node).await;
            let text = answer.text();
            let code = serde_json::from_str::<Value>(&text)
                .ok()
                .and_then(|said| said["code"].as_u64());
            (answer.status == 200 && matches!(code, Some(0 | 200)), text)
        };
        for value in [&*this, ""] {
            let (done, said) =
                command(json!({"groupId": group, "command": "doSnapshot", "value": value})).await;
            assert!(done, "{path} {value}: {said}");
        }
        let (done, said) =
            command(json!({"groupId": group, "command": "doSnapshot", "value": "127.0.0.1:9"}))
                .await;
        assert!(
            !done && said.contains("127.0.0.1:9") && said.contains(&this),
            "{path}: {said}"
        );
        for (body, words) in [
            (
                json!({"groupId": group, "command": "doSnapshot", "value": "nobody"}),
                "nobody",
            ),
            (
                json!({"groupId": group, "command": "addPeer", "value": this}),
                "addPeer",
            ),
            (json!({"groupId": group, "value": this}), "command"),
            (json!({}), "command"),
            (json!({"groupId": 5, "command": "doSnapshot"}), "groupId"),
            (
                json!({"groupId": group, "command": "doSnapshot", "value": 5}),
                "value",
            ),
            (
                json!({"groupId": "other", "command": "doSnapshot", "value": this}),
                "other",
            ),
        ] {
            let (done, said) = command(body.clone()).await;
            assert!(!done && said.contains(words), "{path} {body}: {said}");
        }
    }
    node.stop().await;
}
