//! Lists count what callers get, and show drains, gray releases and anonymous access.
//! `tests/system/console/temporary-state.js` has the browser's part.

use serde_json::{Value, json};

use crate::{
    status::run_as,
    support::{
        EmbeddedNode, HttpRequest, Node, Session,
        auth::{ADMIN, ask, auth_on, call_signed, done, log_in, read, user},
        parsed,
    },
};

/// A node with authentication, and a token of its admin.
async fn start() -> (EmbeddedNode, String) {
    let node = EmbeddedNode::start_with(auth_on).await;
    let admin = log_in(&node, "nacos", ADMIN).await;
    (node, admin)
}

async fn post(node: &Node, token: &str, path: &str, body: Value) {
    let target = format!("/roster/v1/{path}");
    let (status, text) = ask(node, "POST", &target, token, Some(&body)).await;
    assert_eq!(status, 200, "{path} {body}: {text}");
}

async fn get(node: &Node, token: &str, path: &str) -> Value {
    parsed(&read(node, &format!("/roster/v1/{path}"), token).await)
}

/// Registers an instance over the Nacos API, which creates namespaces implicitly.
async fn register(node: &Node, token: &str, query: &str) {
    let target = format!("/nacos/v3/client/ns/instance?port=80&{query}");
    done(node, "POST", &target, token).await;
}

/// Asserts that a command prints `expected`, whatever the widths of its columns.
async fn assert_prints(node: &Node, name: &str, command: &str, expected: &str) {
    let output = run_as(node, name, command).await;
    let words = Vec::from_iter(output.split_whitespace()).join(" ");
    assert!(words.contains(expected), "{command}: {output}");
}

#[tokio::test]
async fn each_list_counts_available_instances_and_says_why_the_others_are_not() {
    let (node, admin) = start().await;
    let ann = user(&node, &admin, "ann", "public:*:*", "r").await;
    for host in 1..=6 {
        // The drained instance is unhealthy too, and must count only once.
        let healthy = ![3, 6].contains(&host);
        let query = format!("serviceName=orders&ip=10.0.0.{host}&healthy={healthy}");
        register(&node, &admin, &query).await;
    }

    let maintenance = json!({"ip": "10.0.0.2", "reason": "new kernel", "graceMillis": 0});
    post(&node, &admin, "hosts/maintenance", maintenance).await;
    for (path, ip, member, value) in [
        ("drain", "10.0.0.3", "graceMillis", json!(0)),
        ("override", "10.0.0.4", "enabled", json!(false)),
        ("override", "10.0.0.5", "weight", json!(0)),
    ] {
        let body = json!({"service": "orders", "ip": ip, "port": 80, member: value});
        post(&node, &admin, &format!("instances/{path}"), body).await;
    }

    let expected = json!({
        "availableCount": 1, "protectedCount": 0, "maintenanceCount": 1, "drainedCount": 1,
        "disabledCount": 1, "zeroWeightCount": 1, "unhealthyCount": 1, "failedOverCount": 0,
    });
    for (path, pointer) in [
        ("services", "/services/0/availability"),
        ("services/search", "/services/0/availability"),
        ("services/instances?service=orders", "/totals/availability"),
    ] {
        let list = get(&node, &ann, path).await;
        assert_eq!(list.pointer(pointer), Some(&expected), "{path}");
    }

    let reasons = "1 in maintenance, 1 drained, 1 disabled, 1 with weight 0, 1 unhealthy";
    for (command, counts) in [
        ("service list", "orders 6 1 0"),
        ("service search", "orders 1 of 6,"),
    ] {
        assert_prints(&node, "ann", command, &format!("{counts} {reasons}")).await;
    }

    // With the threshold, callers also get the unhealthy instance.
    let protection = json!({"service": "orders", "protectThreshold": 0.9});
    post(&node, &admin, "services/protection", protection).await;
    let protected = "orders 2 of 6, 1 in maintenance, 1 drained, 1 disabled, 1 with weight 0, \
                     1 unhealthy but kept by the protection threshold";
    assert_prints(&node, "ann", "service search", protected).await;
    node.stop().await;
}

#[tokio::test]
async fn a_search_counts_the_subscribers_of_each_namespace_on_request() {
    let (node, admin) = start().await;
    for namespace in ["dev", "prod"] {
        let query = format!("namespaceId={namespace}&serviceName=orders&ip=10.0.0.1");
        register(&node, &admin, &query).await;
    }
    let caller = Session::connect(&node).await;
    let subscribe = json!({"namespace": "prod", "serviceName": "orders", "subscribe": true});
    call_signed(&caller, "SubscribeServiceRequest", &subscribe, &admin).await;

    let found = get(
        &node,
        &admin,
        "services/search?namespace=*&countSubscribers=true",
    )
    .await;
    assert_eq!(found["services"][0]["subscriberCount"], 0, "{found}");
    assert_eq!(found["services"][1]["subscriberCount"], 1, "{found}");

    let found = get(&node, &admin, "services/search?namespace=prod").await;
    assert_eq!(found["services"][0].get("subscriberCount"), None);
    node.stop().await;
}

#[tokio::test]
async fn a_service_names_the_readable_configs_that_its_hosts_listen_to() {
    let (node, admin) = start().await;
    let ann = user(&node, &admin, "ann", "public:DEFAULT_GROUP:*", "r").await;
    // The test client reports the address 10.9.9.9.
    register(&node, &admin, "serviceName=orders&ip=10.9.9.9").await;
    register(&node, &admin, "serviceName=cart&ip=10.0.0.1").await;
    for body in [
        json!({"dataId": "orders.yaml", "content": "a: 1"}),
        json!({"dataId": "orders.yaml", "content": "a: 2", "grayIps": ["10.9.9.9"]}),
        json!({"group": "vault", "dataId": "secret.yaml", "content": "a: 1"}),
    ] {
        post(&node, &admin, "configs/content", body).await;
    }

    let listener = Session::connect(&node).await;
    let configs = [
        ("DEFAULT_GROUP", "absent.yaml"),
        ("DEFAULT_GROUP", "orders.yaml"),
        ("vault", "secret.yaml"),
    ]
    .map(|(group, id)| json!({"group": group, "dataId": id, "md5": ""}));
    let listen = json!({"listen": true, "configListenContexts": configs});
    call_signed(&listener, "ConfigBatchListenRequest", &listen, &admin).await;

    let of_orders = "services/dependencies?service=orders";
    let all = get(&node, &admin, of_orders).await;
    assert_eq!(all["configs"][1]["dataId"], "secret.yaml", "{all}");
    assert_eq!(
        get(&node, &ann, of_orders).await["configs"],
        json!([
            {
                "namespace": "public", "group": "DEFAULT_GROUP", "dataId": "orders.yaml",
                "exists": true, "listenerCount": 1, "outdatedCount": 1, "grayReleases": ["beta"],
            },
            {
                "namespace": "public", "group": "DEFAULT_GROUP", "dataId": "absent.yaml",
                "exists": false, "listenerCount": 1, "outdatedCount": 0, "grayReleases": [],
            },
        ])
    );
    let row = "orders.yaml 1 gray release beta, 1 outdated";
    assert_prints(&node, "ann", "service dependencies orders", row).await;

    let other_host = get(&node, &admin, "services/dependencies?service=cart").await;
    assert_eq!(other_host["configs"], json!([]));
    node.stop().await;
}

#[tokio::test]
async fn namespaces_are_marked_if_a_setting_or_a_grant_allows_anonymous_access() {
    let node = EmbeddedNode::start_with(|raw| {
        auth_on(raw);
        raw.anonymous_namespaces = "dev".parse().ok();
    })
    .await;
    let admin = log_in(&node, "nacos", ADMIN).await;
    user(&node, &admin, "ann", "*:*:*", "r").await;
    post(
        &node,
        &admin,
        "namespaces",
        json!({"id": "qa", "name": "qa"}),
    )
    .await;

    // Nothing uses `dev` yet, but it is open and therefore listed.
    let rows = "public public false false dev dev false true qa qa true false";
    assert_prints(&node, "ann", "namespace list", rows).await;

    let grant = "/nacos/v3/auth/permission?role=ROLE_ANONYMOUS&action=r&resource=qa:*:config/*";
    done(&node, "POST", grant, &admin).await;
    assert_prints(&node, "ann", "namespace list", "qa qa true true").await;
    node.stop().await;
}

#[tokio::test]
async fn a_list_opens_in_a_namespace_where_the_visitor_sees_something() {
    let (node, admin) = start().await;
    let ann = user(&node, &admin, "ann", "*:shop:*", "r").await;
    for (namespace, group) in [("dev", "vault"), ("prod", "shop")] {
        let names = format!("namespaceId={namespace}&groupName={group}");
        let service = format!("{names}&serviceName=in-{namespace}&ip=10.0.0.1");
        register(&node, &admin, &service).await;
        let config = format!("/nacos/v3/admin/cs/config?{names}&dataId=in-{namespace}&content=a");
        done(&node, "POST", &config, &admin).await;
    }

    for (token, chosen, query, expected) in [
        (&admin, "", "", Some("dev")),
        (&ann, "", "", Some("prod")),
        (&admin, "public", "", None),
        (&admin, "", "?namespace=public", None),
    ] {
        for list in ["services", "configs"] {
            let target = format!("/console/{list}{query}");
            let cookies = format!("roster-session={token}; roster-namespace={chosen}");
            let request = HttpRequest::new("GET", &target).headers(&[("Cookie", cookies.as_str())]);
            let answer = request.to(&node).await;
            assert_eq!(answer.status, 200, "{target}");

            let page = answer.text();
            let shown = ["dev", "prod"]
                .into_iter()
                .find(|namespace| page.contains(&format!(">in-{namespace}</a>")));
            assert_eq!(shown, expected, "{target} with the choice `{chosen}`");
        }
    }
    node.stop().await;
}
