//! A limit stops whoever causes the problem, and nobody else. `tests/slow/server/limits.rs` has the
//! same at full size.

use std::time::Duration;

use base64::{Engine, prelude::BASE64_STANDARD};
use hyper::body::Body as _;
use roster_model::{ChangedBy, CommittedValue, Config, ConfigAttributes, ConfigKey};
use roster_test_support::metric;
use roster_wire::raft::encode_values;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use crate::support::{
    DEADLINE, EmbeddedNode, Node, Session,
    auth::{ADMIN, ask, auth_on, call_signed, done, log_in, post_json, read, signed, user},
    eventually,
    flood::{FORM, Flood, OpenRequest},
    instance, named, parsed, skip_time, until,
};

/// Starts a node with 8 MiB for its clients. Returns the tokens of the admin and of a tenant.
async fn start() -> (EmbeddedNode, String, String) {
    let node = EmbeddedNode::start_with(|raw| {
        auth_on(raw);
        raw.max_inflight_bytes = "8MiB".parse().ok();
    })
    .await;
    let admin = log_in(&node, "nacos", ADMIN).await;
    let tenant = user(&node, &admin, "tenant", "public:*:*", "rw").await;
    (node, admin, tenant)
}

/// Connects like an SDK, and registers an instance.
async fn register(node: &Node, token: &str) -> Session {
    let session = Session::connect(node).await;
    let body = json!({"type": "registerInstance", "instance": instance(80)});
    let answer = call_signed(&session, "InstanceRequest", &named("orders", body), token).await;
    assert_eq!(answer["errorCode"], 0, "{answer}");
    session
}

async fn publish_and_read_40_kb(node: &Node, token: &str) {
    let config = json!({"dataId": "large", "content": "x".repeat(40_000)});
    assert_eq!(
        post_json(node, "/roster/v1/configs/content", token, &config).await,
        200
    );
    read(node, "/roster/v1/configs/content?dataId=large", token).await;
}

async fn usage(node: &Node, limit: &str) -> f64 {
    let label = format!("limit=\"{limit}\"");
    metric(&node.metrics().await, "roster_limit_usage_ratio", &label)
}

async fn limit_findings(node: &Node, admin: &str) -> String {
    let report = parsed(&read(node, "/roster/v1/doctor", admin).await);
    let findings = report["findings"].as_array().expect("a list").iter();
    let near = findings.filter(|finding| finding["kind"] == "limit-near");
    near.map(|finding| finding["message"].to_string()).collect()
}

#[tokio::test]
async fn unfinished_logins_are_shed_and_an_sdk_at_their_address_connects() {
    let (node, _, tenant) = start().await;
    let provider = register(&node, &tenant).await;

    let mut floods = Vec::new();
    for _ in 0..50 {
        floods.push(Flood::of(node.http_port(), &OpenRequest::unfinished_login(), 15).await);
    }
    // Each connection counts with 280 KiB, and all strangers get 6 MiB.
    eventually("most connections are closed", async || {
        floods.iter().filter(|flood| !flood.is_closed()).count() <= 22
    })
    .await;

    log_in(&node, "tenant", "pw").await;
    register(&node, &tenant).await;
    assert_eq!(provider.stream.end(), None);
    node.stop().await;
}

#[tokio::test]
async fn unfinished_logins_are_shed_also_on_the_connections_of_a_user() {
    let node = EmbeddedNode::start_with(|raw| {
        auth_on(raw);
        raw.max_inflight_bytes = "8MiB".parse().ok();
        raw.trusted_proxies = "127.0.0.1/32".parse().ok();
    })
    .await;
    let admin = log_in(&node, "nacos", ADMIN).await;

    // Each address may reserve 512 KiB. Their user has room for all of these requests.
    let mut floods = Vec::new();
    for host in 1..=10 {
        let mut login = OpenRequest::unfinished_login();
        login.body = vec![b'x'; 60_000].into();
        login
            .headers
            .push(("x-forwarded-for", format!("10.0.0.{host}")));

        let mut flood = Flood::connect(node.http_port()).await;
        flood.send(&OpenRequest::get("/roster/v1/cluster", &admin));
        flood.next_response().await.expect("open");
        for _ in 0..8 {
            flood.send(&login);
        }
        floods.push(flood);
    }
    eventually("the logins are shed", async || {
        floods.iter().any(Flood::is_closed)
    })
    .await;
    node.stop().await;
}

#[tokio::test]
async fn unread_responses_count_until_further_requests_are_rejected() {
    let (node, _, tenant) = start().await;
    let request = OpenRequest::get("/roster/v1/cluster", &tenant);
    let mut flood = Flood::connect(node.http_port()).await;
    let mut unread = Vec::new();
    loop {
        flood.send(&request);
        let response = flood.next_response().await.expect("open");
        if response.status() != 200 {
            assert_eq!(response.status(), 503);
            assert!(response.body().is_end_stream(), "it would stay open too");
            break;
        }
        unread.push(response);
        assert!(unread.len() < 1_000, "never rejected");
    }
    node.stop().await;
}

#[tokio::test]
async fn slow_readers_of_one_config_are_charged_for_it_once() {
    let (node, _, tenant) = start().await;
    let content = "key=\"value\"\n".repeat(80_000);
    let config = json!({"dataId": "large", "group": "g", "content": content});
    assert_eq!(
        post_json(&node, "/roster/v1/configs/content", &tenant, &config).await,
        200
    );

    // The copies of each path would take 14 MiB.
    let mut unread = Vec::new();
    let paths = [
        "v1/cs/configs?group=g",
        "v2/cs/config?group=g",
        "v3/client/cs/config?groupName=g",
    ];
    for path in paths {
        let target = format!("/nacos/{path}&dataId=large");
        let mut flood = Flood::of(node.http_port(), &OpenRequest::get(&target, &tenant), 15).await;
        for _ in 0..15 {
            let response = flood.next_response().await.expect("open");
            assert_eq!(response.status(), 200, "{path}");
            unread.push(response);
        }
        let text = read(&node, &target, &tenant).await;
        assert!(
            text == content || text.contains(&json!(content).to_string()),
            "{path}"
        );
    }

    let slow = Session::connect(&node).await;
    let query = signed(
        "ConfigQueryRequest",
        &json!({"dataId": "large", "group": "g"}),
        &tenant,
    );
    let _stuck = Vec::from_iter((0..15).map(|_| slow.client.start_call(&query, usize::MAX)));
    let mut reader = Session::connect(&node).await;
    for accepts_gzip in [false, true, true] {
        reader.client.accepts_gzip = accepts_gzip;
        let answer = reader.client.unary(query.clone()).await.expect("answered");
        assert!(
            answer.body["content"] == content,
            "{}",
            answer.body["message"]
        );
    }
    node.stop().await;
}

#[tokio::test]
async fn unread_watches_count_with_their_events() {
    let (node, _, tenant) = start().await;
    let session = Session::connect(&node).await;
    let large =
        |port| json!({"ip": "10.0.0.1", "port": port, "metadata": {"a": "x".repeat(50_000)}});
    let batch =
        json!({"type": "batchRegisterInstance", "instances": Vec::from_iter((1..11).map(large))});
    call_signed(
        &session,
        "BatchInstanceRequest",
        &named("orders", batch),
        &tenant,
    )
    .await;

    // The window lets the first event through, so that the node encodes the large one.
    let request = OpenRequest::get("/roster/v1/watch", &tenant);
    let mut flood = Flood::with_window(node.http_port(), 1_000).await;
    for _ in 0..20 {
        flood.send(&request);
    }
    eventually("the connection is closed", async || flood.is_closed()).await;
    node.stop().await;
}

#[tokio::test]
async fn long_polls_stop_at_their_limit_and_starve_no_request_of_their_user() {
    let (node, admin, tenant) = start().await;
    assert_eq!(limit_findings(&node, &admin).await, "");

    let mut flood = Flood::connect(node.http_port()).await;
    let mut rejection = None;
    for _ in 0..1_000 {
        flood.send(&OpenRequest::long_poll(&tenant));
        flood.send(&OpenRequest::get("/nacos/v1/console/health/liveness", ""));
        let response = timeout(DEADLINE, flood.next_response()).await;
        let status = response.expect("in time").expect("open").status();
        if status != 200 {
            rejection = Some(status.as_u16());
            break;
        }
    }
    assert_eq!(rejection, Some(503));

    assert!(usage(&node, "stream-memory").await > 0.9);
    let findings = limit_findings(&node, &admin).await;
    assert!(
        findings.contains("stream-memory") && findings.contains("user tenant"),
        "{findings}"
    );
    register(&node, &tenant).await;
    publish_and_read_40_kb(&node, &tenant).await;
    node.stop().await;
}

/// Sends a long poll over a new HTTP/1.1 connection.
async fn long_poll_over_http1(node: &Node) -> TcpStream {
    let body = "Listening-Configs=absent%02g%02%01";
    let request = format!(
        "POST /nacos/v1/cs/configs/listener HTTP/1.1\r\nHost: 127.0.0.1\r\n\
         Long-Pulling-Timeout: 120000\r\nContent-Type: {FORM}\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let socket = TcpStream::connect(("127.0.0.1", node.http_port())).await;
    let mut socket = socket.expect("accepted");
    socket.write_all(request.as_bytes()).await.expect("sent");
    socket
}

/// Opens long polls until they take `ratio` of their limit, each on its own connection.
async fn long_poll_fleet(node: &Node, ratio: f64) -> Vec<Flood> {
    let mut fleet = Vec::new();
    let mut level = 0.0;
    while level < ratio {
        fleet.push(Flood::of(node.http_port(), &OpenRequest::long_poll(""), 1).await);
        let before = level;
        level = until("the poll waits", DEADLINE, async || {
            Some(usage(node, "stream-memory").await).filter(|level| *level > before)
        })
        .await;
    }
    fleet
}

#[tokio::test]
async fn a_fleet_with_long_polls_fits_and_outlasts_rejected_polls_and_idle_connections() {
    let node = EmbeddedNode::start_with(|raw| raw.max_inflight_bytes = "4MiB".parse().ok()).await;

    // The documented 4,700 clients, for a 128th of the default.
    let fleet = long_poll_fleet(&node, 0.95).await;
    assert!(fleet.len() >= 4_700 / 128 - 1, "{}", fleet.len());

    // Idle connections lower the limit for new polls, well below what the fleet has.
    let mut idle = Vec::new();
    for _ in 0..6 {
        let request = OpenRequest::get("/nacos/v1/ns/instance/list?serviceName=a", "");
        let mut flood = Flood::with_window(node.http_port(), 10_000).await;
        flood.send(&request);
        flood.next_response().await.expect("open");
        idle.push(flood);
    }
    for _ in 0..20 {
        let mut response = String::new();
        let mut socket = long_poll_over_http1(&node).await;
        let closed = timeout(DEADLINE, socket.read_to_string(&mut response)).await;
        closed.expect("the node closes it").expect("is read");
        assert!(response.starts_with("HTTP/1.1 503"), "{response}");
        assert!(response.contains("connection: close"), "{response}");
    }

    assert!(limit_findings(&node, "").await.contains("stream-memory"));
    assert!(!fleet.iter().any(Flood::is_closed));
    node.stop().await;
}

#[tokio::test]
async fn an_admin_whose_streams_are_at_their_limit_gets_a_backup() {
    let (node, admin, _) = start().await;
    // About 160 long polls fit.
    let _polls = Flood::of(node.http_port(), &OpenRequest::long_poll(&admin), 200).await;
    eventually("the streams are at their limit", async || {
        usage(&node, "stream-memory").await > 0.985
    })
    .await;
    done(&node, "GET", "/roster/v1/cluster/backup", &admin).await;
    node.stop().await;
}

#[tokio::test]
async fn without_authentication_an_sdk_is_exempt_from_its_server_check_on() {
    let node = EmbeddedNode::start_with(|raw| raw.max_inflight_bytes = "1MiB".parse().ok()).await;
    let mut fleet = Vec::new();
    for _ in 0..40 {
        let session = Session::connect(&node).await;
        session
            .client
            .call("ServerCheckRequest", "{}")
            .await
            .expect("answered");
        fleet.push(session);
    }
    assert_eq!(node.connections().await, 40);
    node.stop().await;
}

#[tokio::test]
async fn a_connection_with_a_registration_loses_only_its_unfinished_requests() {
    let (node, admin, tenant) = start().await;
    let provider = register(&node, &tenant).await;

    let request = signed("InstanceRequest", &"x".repeat(2_000), &tenant);
    let stuck = std::iter::repeat_with(|| provider.client.start_call(&request, 1_000));
    let stuck = Vec::from_iter(stuck.take(300));
    eventually("the requests are open", async || {
        usage(&node, "request-memory").await > 0.78
    })
    .await;

    // Another user needs the memory.
    let _polls = Flood::of(node.http_port(), &OpenRequest::long_poll(&admin), 200).await;
    eventually("the requests are shed", async || {
        usage(&node, "request-memory").await < 0.5
    })
    .await;

    drop(stuck);
    eventually("the connection works again", async || {
        provider
            .client
            .call("HealthCheckRequest", "{}")
            .await
            .is_ok()
    })
    .await;
    assert_eq!(provider.stream.end(), None);
    let list = read(
        &node,
        "/nacos/v1/ns/instance/list?serviceName=orders",
        &tenant,
    )
    .await;
    assert!(list.contains("\"port\":80"), "{list}");
    node.stop().await;
}

#[tokio::test]
async fn the_connections_of_sdks_with_permissions_are_not_limited_by_memory() {
    let (node, admin, tenant) = start().await;
    // Together they would count with 8 MiB.
    let mut fleet = Vec::new();
    for _ in 0..200 {
        fleet.push(register(&node, &tenant).await);
    }
    assert!(fleet.iter().all(|session| session.stream.end().is_none()));
    assert_eq!(limit_findings(&node, &admin).await, "");
    node.stop().await;
}

#[tokio::test]
async fn the_connections_of_a_user_without_permissions_are_limited() {
    let (node, admin, tenant) = start().await;
    done(
        &node,
        "POST",
        "/nacos/v3/auth/user?username=nobody&password=pw",
        &admin,
    )
    .await;
    let nobody = log_in(&node, "nobody", "pw").await;

    let mut idle = Vec::new();
    for _ in 0..230 {
        let session = Session::connect(&node).await;
        call_signed(&session, "HealthCheckRequest", &"{}", &nobody).await;
        idle.push(session);
    }
    eventually("some are closed", async || {
        idle.iter().any(|session| session.stream.end().is_some())
    })
    .await;
    assert!(limit_findings(&node, &admin).await.contains("user nobody"));
    register(&node, &tenant).await;
    node.stop().await;
}

#[tokio::test]
async fn a_connection_without_a_login_is_exempt_only_once_it_subscribes() {
    let node = EmbeddedNode::start_with(|raw| {
        auth_on(raw);
        raw.anonymous_namespaces = "public".parse().ok();
        raw.max_inflight_bytes = "8MiB".parse().ok();
    })
    .await;
    let session = Session::connect(&node).await;

    let answer = call_signed(
        &session,
        "ServiceQueryRequest",
        &named("orders", json!({})),
        "",
    )
    .await;
    assert_eq!(answer["errorCode"], 0, "{answer}");
    let charged = usage(&node, "connection-memory").await;

    let subscribe = named("orders", json!({"subscribe": true}));
    let answer = call_signed(&session, "SubscribeServiceRequest", &subscribe, "").await;
    assert_eq!(answer["errorCode"], 0, "{answer}");
    assert!(usage(&node, "connection-memory").await < charged);
    node.stop().await;
}

#[tokio::test]
async fn guesses_at_a_password_are_audited_among_many_failed_logins() {
    let (node, admin, _) = start().await;
    // No password is that long, so the node hashes none.
    let too_long = "x".repeat(100);
    let try_login = async |user: &str, password: &str| {
        let target = format!("/nacos/v1/auth/users/login?username={user}&password={password}");
        assert_eq!(node.http("POST", &target).await.0, 403);
    };

    try_login("tenant", "guess").await;
    let elsewhere = "/nacos/v1/ns/service/list?pageNo=1&pageSize=1&username=tenant&password=guess";
    assert_eq!(node.http("GET", elsewhere).await.0, 403);
    for number in 0..1_100 {
        try_login(&number.to_string(), &too_long).await;
    }

    skip_time(Duration::from_secs(61)).await;
    eventually("the guesses are in the audit log", async || {
        let trail = read(
            &node,
            "/roster/v1/access/audit?operation=login&target=tenant",
            &admin,
        )
        .await;
        let entries = parsed(&trail)["changes"]
            .as_array()
            .cloned()
            .expect("a list");
        entries
            .iter()
            .filter_map(|entry| entry["count"].as_u64())
            .sum::<u64>()
            == 2
    })
    .await;
    node.stop().await;
}

fn config_of(namespace: &str, id: usize, content: &str) -> Value {
    json!({"namespace": namespace, "dataId": id.to_string(), "content": content})
}

#[tokio::test]
async fn a_namespace_above_its_share_can_be_repaired_and_restored() {
    const CONTENT: &str = "/roster/v1/configs/content";
    let node = EmbeddedNode::start_with(|raw| {
        raw.max_storage_bytes = "1MiB".parse().ok();
        raw.config_quota = "a=13".parse().ok();
    })
    .await;
    let post = async |path: &str, body: Value| post_json(&node, path, "", &body).await;
    for id in ["a", "b"] {
        assert_eq!(
            post("/roster/v1/namespaces", json!({"id": id, "name": id})).await,
            200
        );
    }
    let address = json!({"namespace": "a", "service": "orders", "ip": "10.0.0.1", "port": 80});
    assert_eq!(post("/roster/v1/instances", address).await, 200);
    for content in ["the former, longer content", "short"] {
        assert_eq!(post(CONTENT, config_of("a", 0, content)).await, 200);
    }

    // Each counts with 5 % of the total.
    let large = "x".repeat(100_000);
    for (namespace, count) in [("a", 12), ("b", 5)] {
        for id in 1..=count {
            assert_eq!(post(CONTENT, config_of(namespace, id, &large)).await, 200);
        }
    }
    assert!(usage(&node, "namespace-storage").await > 1.0);
    assert_eq!(
        post(CONTENT, config_of("a", 0, "a new, longer content")).await,
        409
    );

    let disable =
        "/nacos/v1/ns/instance?namespaceId=a&serviceName=orders&ip=10.0.0.1&port=80&enabled=false";
    node.ok("PUT", disable).await;
    assert_eq!(
        post(CONTENT, config_of("a", 0, "the former, longer content")).await,
        200
    );

    // The restore exceeds both the share and the quota, and ends only at the total.
    let values = (100..110).map(|id| {
        let key = ConfigKey::new("a", "", &id.to_string()).expect("legal");
        let config = Config::new(
            key,
            &large,
            ConfigAttributes::default(),
            ChangedBy::default(),
        );
        CommittedValue::Config(Box::new(config))
    });
    let content = BASE64_STANDARD.encode(encode_values(&Vec::from_iter(values)));
    let restore = json!({"namespace": "a", "content": content, "apply": true});
    let (status, report) = ask(
        &node,
        "POST",
        "/roster/v1/namespaces/restore",
        "",
        Some(&restore),
    )
    .await;
    assert_eq!(status, 200, "{report}");
    assert_eq!(report.matches("all persistent data").count(), 7, "{report}");
    assert!((0.95..=1.0).contains(&usage(&node, "storage").await));
    node.stop().await;
}

#[tokio::test]
async fn a_removal_can_be_rolled_back_up_to_twice_the_config_quota() {
    let node = EmbeddedNode::start_with(|raw| raw.config_quota = "public=1".parse().ok()).await;
    let publish = async |id: usize, content: &str| {
        let config = config_of("public", id, content);
        post_json(&node, "/roster/v1/configs/content", "", &config).await
    };
    let restore = async |id: usize| {
        let versions = node
            .get(&format!("/roster/v1/configs/versions?dataId={id}"))
            .await;
        let oldest = versions["versions"].as_array().and_then(|all| all.last());
        let request =
            json!({"dataId": id.to_string(), "revision": oldest.expect("one")["revision"]});
        post_json(&node, "/roster/v1/configs/restore", "", &request).await
    };
    for id in [1, 2] {
        assert_eq!(publish(id, "removed").await, 200);
        node.ok("DELETE", &format!("/roster/v1/configs/content?dataId={id}"))
            .await;
    }
    assert_eq!(publish(3, "fills the quota").await, 200);

    let rejected = publish(1, "new").await;
    assert_ne!(rejected, 200);
    assert_eq!([restore(1).await, restore(2).await], [200, rejected]);
    node.stop().await;
}

#[tokio::test]
async fn quotas_and_connection_limits_show_their_level_and_their_largest_holder() {
    let node = EmbeddedNode::start_with(|raw| {
        raw.instance_quota = "public=1".parse().ok();
        raw.config_quota = "public=2".parse().ok();
        raw.max_connections_per_ip = Some(1);
    })
    .await;
    let _provider = register(&node, "").await;
    node.ok("POST", "/nacos/v1/cs/configs?group=g&dataId=a&content=x")
        .await;

    for (limit, ratio) in [
        ("instances", 1.0),
        ("configs", 0.5),
        ("connections-per-ip", 1.0),
    ] {
        assert_eq!(usage(&node, limit).await, ratio, "{limit}");
    }
    assert!(usage(&node, "nodes").await > 0.0);
    let findings = limit_findings(&node, "").await;
    for holder in ["namespace public", "127.0.0.1"] {
        assert!(findings.contains(holder), "{findings}");
    }
    assert!(!findings.contains("configs"), "{findings}");
    node.stop().await;
}
