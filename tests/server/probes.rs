//! Active health checks with real sockets, from the setting over the API to the lists that clients
//! get.

use std::sync::{
    Arc,
    atomic::{AtomicU16, Ordering::Relaxed},
};

use mysql_common::{constants::StatusFlags, packets::HandshakePacket, proto::MySerialize};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpSocket},
};

use crate::support::{DEADLINE, EmbeddedNode, HttpRequest, Node, eventually, until};

/// A socket with a port of its own. Until it listens, Linux refuses connections, and macOS ignores
/// them.
fn closed() -> (TcpSocket, u16) {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket
        .bind(([127, 0, 0, 1], 0).into())
        .expect("a free port");
    let port = socket.local_addr().expect("bound").port();
    (socket, port)
}

async fn post(node: &Node, path: &str, body: Value) {
    let answer = HttpRequest::new("POST", &format!("/roster/v1/services/{path}"))
        .json(&body)
        .to(node)
        .await;
    assert_eq!(answer.status, 200, "{path}: {}", answer.text());
}

/// Creates a service for persistent instances, whose checks change the health at once.
async fn prepare(node: &Node, service: &str, mut checker: Value) {
    let created = format!("/nacos/v2/ns/service?serviceName={service}&ephemeral=false");
    node.ok("POST", &created).await;
    // By default such a service is protected: if all its instances are unhealthy, clients see all
    // of them as healthy.
    post(
        node,
        "protection",
        json!({"service": service, "protectThreshold": null}),
    )
    .await;
    (
        checker["intervalMillis"],
        checker["failureThreshold"],
        checker["successThreshold"],
    ) = (json!(1_000), json!(1), json!(1));
    post(
        node,
        "check",
        json!({"service": service, "checker": checker}),
    )
    .await;
}

async fn register(node: &Node, service: &str, port: u16) {
    let target = format!(
        "/nacos/v2/ns/instance?serviceName={service}&ip=127.0.0.1&port={port}&ephemeral=false"
    );
    node.ok("POST", &target).await;
}

async fn until_healthy(node: &Node, service: &str, port: u16) -> Value {
    until_instance(node, service, port, |host| host["healthy"] == true).await
}

async fn until_unhealthy(node: &Node, service: &str, port: u16) -> Value {
    until_instance(node, service, port, |host| host["healthy"] == false).await
}

/// Waits until `holds` is true for an instance. Returns the instance in Roster's own API.
async fn until_instance(node: &Node, service: &str, port: u16, holds: fn(&Value) -> bool) -> Value {
    let path = format!("/roster/v1/instances?service={service}");
    let mut seen = Value::Null;
    let waiting = async {
        loop {
            seen = node.get(&path).await;
            let mut hosts = seen["instances"].as_array().into_iter().flatten();
            if let Some(host) = hosts.find(|host| host["port"] == port && holds(host)) {
                return host.clone();
            }
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };

    let found = tokio::time::timeout(DEADLINE, waiting).await;
    found.unwrap_or_else(|_| panic!("port {port} never had the expected health: {seen}"))
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs reserved ports")]
async fn a_dead_port_is_unhealthy_until_somebody_listens() {
    let node = EmbeddedNode::start().await;
    prepare(&node, "tcp", json!({"type": "tcp"})).await;
    let ((dead, port), (alive, other)) = (closed(), closed());
    let _alive = alive.listen(16).expect("listens");
    register(&node, "tcp", port).await;
    register(&node, "tcp", other).await;
    let shown = until_unhealthy(&node, "tcp", port).await;
    let reason = shown["healthMessage"].as_str().expect("a reason");
    assert!(
        reason.starts_with("connect: refused, 1 of 1 from node "),
        "{reason}"
    );
    assert!(
        shown["healthChangedAt"]
            .as_u64()
            .is_some_and(|since| since > 1_700_000_000_000)
    );
    let official = node.get("/nacos/v1/ns/instance/list?serviceName=tcp").await;
    assert!(
        !official.to_string().contains("healthMessage"),
        "SDKs may fail on unknown members"
    );
    let _listener = dead.listen(16).expect("listens");
    let shown = until_healthy(&node, "tcp", port).await;
    assert!(
        shown["healthMessage"]
            .as_str()
            .is_some_and(|reason| reason.starts_with("works"))
    );
    assert_eq!(
        until_healthy(&node, "tcp", other).await["healthMessage"],
        Value::Null,
        "it always worked"
    );
    node.stop().await;
}

/// Answers requests for `/up` with a status that can be changed, and all others with 404. Returns
/// the port.
async fn web_server(status: Arc<AtomicU16>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("bound").port();
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            let mut request = [0; 1_024];
            let length = socket.read(&mut request).await.unwrap_or_default();
            let status = if request[..length].starts_with(b"GET /up ") {
                status.load(Relaxed)
            } else {
                404
            };
            // The check may have ended.
            let _ = socket
                .write_all(
                    format!("HTTP/1.1 {status} Some\r\nContent-Length: 0\r\n\r\n").as_bytes(),
                )
                .await;
        }
    });
    port
}

#[tokio::test]
async fn an_http_check_needs_the_expected_status() {
    let status = Arc::new(AtomicU16::new(204));
    let port = web_server(status.clone()).await;
    let node = EmbeddedNode::start().await;
    prepare(
        &node,
        "web",
        json!({"type": "http", "path": "/up", "expectedResponseCode": 204}),
    )
    .await;
    register(&node, "web", port).await;
    status.store(500, Relaxed);
    let shown = until_unhealthy(&node, "web", port).await;
    assert!(
        shown["healthMessage"]
            .as_str()
            .is_some_and(|reason| reason.starts_with("GET /up: status 500, "))
    );
    status.store(204, Relaxed);
    until_healthy(&node, "web", port).await;

    // Somebody sets the health without checks. Old results do not count any more when checks begin
    // again.
    until_healthy(&node, "web", port).await;
    let set = async |checker: Value| {
        post(
            &node,
            "check",
            json!({"service": "web", "checker": checker}),
        )
        .await;
    };
    set(json!({"type": "none"})).await;
    let unhealthy =
        format!("/nacos/v2/ns/health?serviceName=web&ip=127.0.0.1&port={port}&healthy=false");
    node.ok("PUT", &unhealthy).await;
    set(json!({"type": "tcp", "intervalMillis": 600_000, "failureThreshold": 9})).await;
    assert_eq!(
        until_unhealthy(&node, "web", port).await["healthMessage"],
        Value::Null
    );
    set(json!({"type": "http", "path": "/up", "expectedResponseCode": 204, "intervalMillis": 1_000, "successThreshold": 1})).await;
    until_healthy(&node, "web", port).await;

    // The API of Nacos does not know the timing, so it keeps it.
    let checker = "%7B%22type%22%3A%22HTTP%22%2C%22path%22%3A%22%2Fgone%22%7D";
    let change = format!(
        "/nacos/v1/ns/cluster?serviceName=web&clusterName=DEFAULT&checkPort=80&\
         useInstancePort4Check=true&healthChecker={checker}"
    );
    node.ok("PUT", &change).await;
    let kept = node.get("/roster/v1/services/check?service=web").await;
    assert_eq!(
        (&kept["checker"]["path"], &kept["checker"]["intervalMillis"]),
        (&json!("/gone"), &json!(1_000))
    );
    let shown = until_unhealthy(&node, "web", port).await;
    assert!(
        shown["healthMessage"]
            .as_str()
            .is_some_and(|reason| reason.starts_with("GET /gone: status 404, "))
    );
    node.stop().await;
}

#[tokio::test]
async fn a_mysql_check_reads_the_greeting() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("bound").port();
    let greets = Arc::new(AtomicU16::new(0));
    let greeting = greets.clone();
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            let mut packet = Vec::new();
            if greeting.load(Relaxed) == 0 {
                packet.extend(b"\xff\x10\x04Too many connections");
            } else {
                let (flags, status) = (Default::default(), StatusFlags::empty());
                let (rest, method) = (
                    Some(&b"123456789012\0"[..]),
                    Some(&b"mysql_native_password\0"[..]),
                );
                HandshakePacket::new(
                    10,
                    &b"8.0.40"[..],
                    1,
                    [7; 8],
                    rest,
                    flags,
                    45,
                    status,
                    method,
                )
                .serialize(&mut packet);
            }
            let head = (packet.len() as u32).to_le_bytes();
            let _ = socket.write_all(&[&head, &packet[..]].concat()).await;
            // Nobody has told the node a user, so its login is rejected.
            let mut login = [0; 256];
            if greeting.load(Relaxed) == 1 && socket.read(&mut login).await.is_ok() {
                let _ = socket
                    .write_all(b"\x17\0\0\x02\xff\x15\x04#28000Access denied.")
                    .await;
            }
        }
    });
    let node = EmbeddedNode::start().await;
    prepare(&node, "db", json!({"type": "mysql"})).await;
    register(&node, "db", port).await;
    let shown = until_unhealthy(&node, "db", port).await;
    let reason = shown["healthMessage"].as_str().expect("a reason");
    assert!(
        reason.starts_with("MySQL: Too many connections (1040), 1 of 1"),
        "{reason}"
    );
    greets.store(1, Relaxed);
    until_healthy(&node, "db", port).await;
    node.stop().await;
}

#[tokio::test]
async fn illegal_checks_are_rejected() {
    let node = EmbeddedNode::start().await;
    node.ok("POST", "/nacos/v2/ns/service?serviceName=s&ephemeral=false")
        .await;
    for (checker, why) in [
        (
            json!({"type": "PING"}),
            "one of `tcp`, `http`, `mysql`, `none`",
        ),
        (
            json!({"type": "http", "path": "http://10.0.0.1/"}),
            "must begin with '/'",
        ),
        (
            json!({"type": "tcp", "intervalMillis": 10}),
            "between 1 second and 1 hour",
        ),
        (
            json!({"type": "tcp", "timeoutMillis": 6_000}),
            "below their interval",
        ),
        (json!({"type": "tcp", "path": "/"}), "has no member `path`"),
        (
            json!({"type": "http", "headers": {"A": "1|B:2"}}),
            "is not allowed",
        ),
        (
            json!({"type": "http", "headers": {"A:B": "1"}}),
            "is not allowed",
        ),
        (
            json!({"type": "http", "headers": {"A": "******"}}),
            "hidden value",
        ),
        (
            json!({"type": "mysql", "password": "******"}),
            "hidden value",
        ),
    ] {
        let body = json!({"service": "s", "checker": checker});
        let answer = HttpRequest::new("POST", "/roster/v1/services/check")
            .json(&body)
            .to(&node)
            .await;
        let text = answer.text();
        assert!(
            answer.status == 400 && text.contains(why),
            "{checker}: {} {text}",
            answer.status
        );
    }
    node.stop().await;
}

#[tokio::test]
async fn a_check_is_shown_as_it_was_set_but_without_its_password() {
    let node = EmbeddedNode::start().await;
    node.ok("POST", "/nacos/v2/ns/service?serviceName=s&ephemeral=false")
        .await;
    let set_and_read = async |checker: &Value| {
        post(&node, "check", json!({"service": "s", "checker": checker})).await;
        node.get("/roster/v1/services/check?service=s").await["checker"].take()
    };

    let http = json!({"type": "http", "path": "/up", "headers": {"A": "1", "B": "x:y"},
        "expectedResponseCode": 204, "intervalMillis": 2_000, "timeoutMillis": 500,
        "failureThreshold": 2, "successThreshold": 4});
    assert_eq!(set_and_read(&http).await, http);

    let mysql = json!({"type": "mysql", "user": "u", "password": "hush", "query": "SELECT 1"});
    assert_eq!(
        set_and_read(&mysql).await,
        json!({"type": "mysql", "user": "u", "query": "SELECT 1"})
    );
    let trail = node.ok("GET", "/roster/v1/access/audit").await;
    assert!(
        trail.contains("SELECT 1") && !trail.contains("hush"),
        "{trail}"
    );
    node.stop().await;
}

#[tokio::test]
async fn only_an_explicit_null_removes_a_protection_threshold() {
    let node = EmbeddedNode::start().await;
    node.ok("POST", "/nacos/v2/ns/service?serviceName=s&ephemeral=false")
        .await;
    let threshold = async || {
        node.get("/roster/v1/services/instances?service=s").await["protectThreshold"].take()
    };
    post(
        &node,
        "protection",
        json!({"service": "s", "protectThreshold": 0.5}),
    )
    .await;

    let answer = HttpRequest::new("POST", "/roster/v1/services/protection")
        .json(&json!({"service": "s"}))
        .to(&node)
        .await;
    assert_eq!(answer.status, 400, "{}", answer.text());
    assert_eq!(threshold().await, 0.5);

    post(
        &node,
        "protection",
        json!({"service": "s", "protectThreshold": null}),
    )
    .await;
    assert_eq!(threshold().await, Value::Null);
    node.stop().await;
}

#[derive(PartialEq)]
enum Probing {
    Checked,
    NotChecked,
}

/// Checks that all views for operators agree on whether the only instance of `ledger` is probed.
async fn assert_shown_as(node: &Node, probing: Probing) {
    let expected = probing == Probing::NotChecked;

    for path in ["instances", "services/instances", "explain"] {
        let response = node.get(&format!("/roster/v1/{path}?service=ledger")).await;
        assert_eq!(
            response["instances"][0]["notChecked"] == true,
            expected,
            "{response}"
        );
    }
    for path in [
        "/roster/v1/explain?service=ledger",
        "/console/service?service=ledger",
        "/console/services",
    ] {
        let text = node.ok("GET", path).await.to_lowercase();
        assert_eq!(text.contains("not checked"), expected, "{path}");
    }

    let mut command = tokio::process::Command::from(crate::support::roster());
    let server = format!("127.0.0.1:{}", node.http_port());
    command.args(["instance", "list", "ledger", "--server", &server]);
    let table = command.output().await.expect("runs").stdout;
    assert_eq!(
        String::from_utf8_lossy(&table).contains("not checked"),
        expected
    );

    let for_clients = node
        .get("/nacos/v1/ns/instance/list?serviceName=ledger")
        .await;
    assert_eq!(for_clients["hosts"][0]["healthy"], true);
    assert_eq!(for_clients["hosts"][0].get("notChecked"), None);
}

#[tokio::test]
async fn an_instance_at_an_excluded_address_is_shown_as_not_checked() {
    // The nodes of these tests probe no host names.
    let node = EmbeddedNode::start().await;
    let target = "/nacos/v2/ns/instance?serviceName=ledger&ip=localhost&port=1&ephemeral=false";
    node.ok("POST", target).await;
    assert_shown_as(&node, Probing::NotChecked).await;
    node.stop().await;
}

#[tokio::test]
async fn an_instance_is_shown_as_not_checked_once_its_check_is_off() {
    let node = EmbeddedNode::start().await;
    let (socket, port) = closed();
    let _listener = socket.listen(128).expect("listens");
    register(&node, "ledger", port).await;
    assert_shown_as(&node, Probing::Checked).await;

    let check = json!({"service": "ledger", "checker": {"type": "none"}});
    post(&node, "check", check).await;
    assert_shown_as(&node, Probing::NotChecked).await;
    node.stop().await;
}

#[tokio::test]
async fn a_loss_is_blamed_on_the_failed_check_also_after_the_instance_is_removed() {
    let node = EmbeddedNode::start().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("bound").port();
    prepare(&node, "db", json!({"type": "tcp"})).await;
    register(&node, "db", port).await;
    until_healthy(&node, "db", port).await;
    drop(listener);

    let cause = async || {
        let losses = node.get("/roster/v1/losses").await;
        losses["incidents"][0]["causeMessage"]
            .as_str()
            .map(str::to_owned)
    };
    let failure = until("the loss has a cause", DEADLINE, &cause).await;
    assert!(failure.contains("failed the health check"), "{failure}");

    let instance = format!("service=db&ip=127.0.0.1&port={port}&ephemeral=false");
    node.ok("DELETE", &format!("/roster/v1/instances?{instance}"))
        .await;
    eventually("the instance is missing", async || {
        let page = node.get("/roster/v1/services/instances?service=db").await;
        page["lost"][0]["message"] == *failure
    })
    .await;
    assert_eq!(cause().await, Some(failure));
    node.stop().await;
}
