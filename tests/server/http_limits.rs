//! HTTP clients that send too much or too slowly, send nothing, or do not read. Each gets an error
//! or is disconnected after a limited time, and nothing is changed.

use std::time::Duration;

use roster_model::PEER_OFFSET;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::{Instant, interval, timeout},
};

use crate::support::{DEADLINE, EmbeddedNode, HttpRequest, Node, read_head};

const BODY_BYTES: usize = 1024 * 1024;
const HEAD_BYTES: usize = 64 * 1024;
const FORM: &str = "application/x-www-form-urlencoded";
const REGISTER: &str = "/nacos/v1/ns/instance?serviceName=bounded&ip=10.0.0.1&port=80";
/// The timeout in these tests.
const BOUND: Duration = Duration::from_secs(1);
/// A slow machine closes a connection late, but before the shortest default timeout of 30 s.
const LATEST: Duration = Duration::from_secs(25);

async fn node_with_short_timeouts() -> EmbeddedNode {
    let bound = || Some("1s".parse().expect("a span"));
    EmbeddedNode::start_with(|settings| {
        settings.write_timeout = Some("500ms".parse().expect("a span"));
        settings.http_timeout = bound();
        settings.http_idle_timeout = bound();
        settings.unstable_setup_deadline = bound();
    })
    .await
}

async fn instances(node: &Node) -> usize {
    let list = node
        .ok("GET", "/nacos/v1/ns/instance/list?serviceName=bounded")
        .await;
    list.matches(r#""instanceId""#).count()
}

/// Sends a registration with this body, and returns the status.
async fn post(node: &Node, kind: &str, body: Vec<u8>) -> u16 {
    HttpRequest::new("POST", REGISTER)
        .body(kind, &body)
        .to(node)
        .await
        .status
}

/// Opens a connection, and sends the beginning of a request.
async fn open(node: &Node, sent: &str) -> TcpStream {
    let mut socket = TcpStream::connect(("127.0.0.1", node.http_port()))
        .await
        .expect("the node accepts");
    socket.write_all(sent.as_bytes()).await.expect("written");
    socket
}

/// Sends `piece` again and again until the node closes the connection. Returns the response, and
/// how long that took.
async fn cut_off(mut socket: TcpStream, piece: &'static [u8]) -> (String, Duration) {
    let begin = Instant::now();
    let (mut read, mut write) = socket.split();
    let trickle = async {
        let mut pauses = interval(BOUND / 20);
        // After an error the reading half notices the end too.
        while write.write_all(piece).await.is_ok() {
            pauses.tick().await;
        }
        std::future::pending::<()>().await;
    };
    let mut said = Vec::new();
    tokio::select! {
        () = trickle => {}
        // The connection may be reset if the node has unread data.
        _ = timeout(DEADLINE, read.read_to_end(&mut said)) => {}
    }
    (String::from_utf8(said).expect("a text"), begin.elapsed())
}

fn in_bounds(took: Duration) {
    assert!(took < LATEST, "disconnected after {took:?}");
}

#[tokio::test]
async fn bodies_of_more_than_a_mebibyte_are_rejected() {
    let node = EmbeddedNode::start().await;
    let form = |bytes: usize| [b"pad=", &b"x".repeat(bytes - 4)[..]].concat();
    assert_eq!(post(&node, FORM, form(BODY_BYTES + 1)).await, 413);
    assert_eq!(post(&node, "text/plain", form(BODY_BYTES + 1)).await, 413);
    let part = b"--b\r\nContent-Disposition: form-data; name=\"pad\"\r\n\r\n";
    let parts = [part, &b"x".repeat(BODY_BYTES)[..], b"\r\n--b--\r\n"].concat();
    assert_eq!(
        post(&node, "multipart/form-data; boundary=b", parts).await,
        413
    );
    assert_eq!(instances(&node).await, 0, "nothing was registered");
    assert_eq!(post(&node, FORM, form(BODY_BYTES)).await, 200);
    assert_eq!(instances(&node).await, 1);
    node.stop().await;
}

#[tokio::test]
async fn a_route_that_declares_no_size_takes_64_kib() {
    let node = EmbeddedNode::start().await;
    let status = async |bytes: usize| {
        let target = "/nacos/v1/ns/instance/list?serviceName=bounded";
        let request = HttpRequest::new("GET", target).form(&"x".repeat(bytes));
        request.to(&node).await.status
    };
    assert_eq!(
        (status(64 * 1024).await, status(64 * 1024 + 1).await),
        (200, 413)
    );
    node.stop().await;
}

#[tokio::test]
async fn chunked_bodies_have_the_same_limit() {
    let node = EmbeddedNode::start().await;
    let mut socket = open(&node, "").await;
    let head = format!(
        "POST {REGISTER} HTTP/1.1\r\nHost: a\r\nContent-Type: {FORM}\r\nTransfer-Encoding: \
         chunked\r\n\r\n{:x}\r\n",
        2 * BODY_BYTES
    );
    let (mut read, mut write) = socket.split();
    let send = async {
        // The node may reject the request before this is sent.
        let _ = write
            .write_all(
                &[
                    head.as_bytes(),
                    &b"x".repeat(2 * BODY_BYTES)[..],
                    b"\r\n0\r\n\r\n",
                ]
                .concat(),
            )
            .await;
        std::future::pending::<()>().await;
    };
    let mut status = [0; 12];
    tokio::select! {
        () = send => {}
        answered = timeout(DEADLINE, read.read_exact(&mut status)) => {
            answered.expect("in time").expect("an answer");
        }
    }
    assert_eq!(&status, b"HTTP/1.1 413");
    assert_eq!(instances(&node).await, 0, "nothing was registered");
    node.stop().await;
}

/// Most clients send the whole body before they read the response.
#[tokio::test]
async fn a_client_that_sends_far_too_much_can_read_the_error() {
    let node = EmbeddedNode::start().await;
    let length = 4 * BODY_BYTES;
    let head = format!("POST {REGISTER} HTTP/1.1\r\nHost: a\r\nContent-Type: {FORM}\r\n");
    let body = "x".repeat(length);
    let mut socket = open(&node, "").await;
    let talking = async {
        for request in [
            format!("{head}Content-Length: {length}\r\n\r\n{body}"),
            format!("{head}Transfer-Encoding: chunked\r\n\r\n{length:x}\r\n{body}\r\n0\r\n\r\n"),
            // The connection can be used again.
            "GET /nacos/v1/nothing HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n".to_owned(),
        ] {
            socket
                .write_all(request.as_bytes())
                .await
                .expect("the node reads the whole body");
        }
        let mut said = String::new();
        socket
            .read_to_string(&mut said)
            .await
            .expect("both responses");
        said
    };
    let said = timeout(DEADLINE, talking).await.expect("in time");
    let statuses: Vec<&str> = said
        .split("HTTP/1.1 ")
        .skip(1)
        .map(|answer| &answer[..3])
        .collect();
    assert_eq!(statuses, ["413", "413", "404"], "{said}");
    assert_eq!(instances(&node).await, 0, "nothing was registered");
    node.stop().await;
}

#[tokio::test]
async fn a_client_that_expects_100_continue_is_rejected_before_it_sends_the_body() {
    let node = EmbeddedNode::start().await;
    let length = 4 * BODY_BYTES;
    let head = format!(
        "POST {REGISTER} HTTP/1.1\r\nHost: a\r\nContent-Type: {FORM}\r\nContent-Length: \
         {length}\r\nExpect: 100-continue\r\n\r\n"
    );
    let mut socket = open(&node, &head).await;
    let mut said = String::new();
    timeout(DEADLINE, socket.read_to_string(&mut said))
        .await
        .expect("in time")
        .expect("an answer");
    assert!(said.starts_with("HTTP/1.1 413"), "{said}");
    node.stop().await;
}

#[tokio::test]
async fn too_long_headers_are_rejected() {
    let node = EmbeddedNode::start().await;
    let pad = |bytes: usize| vec![("X-Pad".to_owned(), "x".repeat(bytes))];
    let many = (0..200)
        .map(|number| (format!("X-{number}"), "x".to_owned()))
        .collect();
    for headers in [pad(HEAD_BYTES), many] {
        let request = HttpRequest {
            headers,
            ..HttpRequest::new("POST", REGISTER)
        };
        assert_eq!(request.to(&node).await.status, 431);
    }
    assert_eq!(instances(&node).await, 0, "nothing was registered");
    let request = HttpRequest {
        headers: pad(HEAD_BYTES / 2),
        ..HttpRequest::new("POST", REGISTER)
    };
    assert_eq!(request.to(&node).await.status, 200);
    node.stop().await;
}

#[tokio::test]
async fn requests_with_more_than_1000_parameters_are_rejected() {
    let node = EmbeddedNode::start().await;
    let form = |count: usize| "a=1&".repeat(count).into_bytes();
    // Three parameters are in the query.
    assert_eq!(post(&node, FORM, form(998)).await, 400);
    assert_eq!(instances(&node).await, 0, "nothing was registered");
    assert_eq!(post(&node, FORM, form(997)).await, 200);
    node.stop().await;
}

#[tokio::test]
async fn the_number_of_clusters_is_limited_in_all_versions() {
    let node = EmbeddedNode::start().await;
    let clusters = |bytes: usize| "c,".repeat(bytes / 2);
    for (path, name) in [
        ("v1/ns", "clusters"),
        ("v2/ns", "clusterName"),
        ("v3/client/ns", "clusterName"),
    ] {
        let list = |bytes| {
            format!(
                "/nacos/{path}/instance/list?serviceName=s&{name}={}",
                clusters(bytes)
            )
        };
        assert_eq!(node.http("GET", &list(8 * 1024)).await.0, 200, "{path}");
        assert_eq!(node.http("GET", &list(8 * 1024 + 2)).await.0, 400, "{path}");
    }
    node.stop().await;
}

#[tokio::test]
async fn a_client_that_sends_headers_too_slowly_is_disconnected() {
    let node = EmbeddedNode::start_with(|settings| {
        settings.unstable_setup_deadline = Some("200ms".parse().expect("a span"));
    })
    .await;

    let socket = open(&node, "POST /nacos HTTP/1.1\r\nX-Pad: ").await;
    let (_, took) = cut_off(socket, b"x").await;
    in_bounds(took);
    node.stop().await;
}

#[tokio::test]
async fn slow_headers_after_another_request_end_the_connection() {
    let node = node_with_short_timeouts().await;
    let socket = open(
        &node,
        "GET /nacos/v1/nothing HTTP/1.1\r\nHost: a\r\n\r\nGET /x HTTP/1.1\r\nX-Pad: ",
    )
    .await;
    let (said, took) = cut_off(socket, b"x").await;
    assert!(said.starts_with("HTTP/1.1 404"), "{said}");
    in_bounds(took);
    node.stop().await;
}

#[tokio::test]
async fn a_client_that_sends_its_body_too_slowly_gets_a_timeout() {
    let node = node_with_short_timeouts().await;
    let head = format!(
        "POST {REGISTER} HTTP/1.1\r\nHost: a\r\nContent-Type: {FORM}\r\nContent-Length: \
         100000\r\n\r\n"
    );
    let (said, took) = cut_off(open(&node, &head).await, b"x").await;
    assert!(said.starts_with("HTTP/1.1 408"), "{said}");
    in_bounds(took);
    assert_eq!(instances(&node).await, 0, "nothing was registered");
    node.stop().await;
}

#[tokio::test]
async fn idle_connections_are_closed() {
    let node = node_with_short_timeouts().await;
    let unused = open(&node, "").await;
    let used = open(&node, "GET /nacos/v1/nothing HTTP/1.1\r\nHost: a\r\n\r\n").await;

    let ((_, unused_took), (said, took)) = tokio::join!(cut_off(unused, b""), cut_off(used, b""));

    in_bounds(unused_took);
    assert!(said.starts_with("HTTP/1.1 404"), "{said}");
    assert!(
        took >= BOUND,
        "the connection must wait for the next request: {took:?}"
    );
    in_bounds(took);
    node.stop().await;
}

/// Java 1.4.8 sends its first heartbeat over the connection of its registration, if that is still
/// open. With dropped packets it then waits 50 s before it tries another node (seen with
/// `tests/system/faults`).
#[tokio::test]
async fn the_java_sdk_cannot_reuse_a_direct_connection() {
    let node = EmbeddedNode::start().await;
    let connection_header = async |headers: &str| {
        let request = format!("POST {REGISTER} HTTP/1.1\r\nHost: a\r\n{headers}\r\n\r\n");
        let answer = read_head(&mut open(&node, &request).await).await;
        answer.header("connection").map(str::to_owned)
    };

    let java = "User-Agent: Nacos-Java-Client:v1.4.8";
    assert_eq!(connection_header(java).await.as_deref(), Some("close"));

    let behind_proxy = format!("{java}\r\nX-Forwarded-For: 127.0.0.9");
    assert_eq!(connection_header(&behind_proxy).await, None);
    assert_eq!(connection_header("User-Agent: curl/8.5.0").await, None);
    node.stop().await;
}

#[tokio::test]
async fn a_client_that_does_not_read_is_disconnected() {
    let node = node_with_short_timeouts().await;
    let mut socket = open(&node, "").await;
    let requests = "GET /roster/v1/openapi.json HTTP/1.1\r\nHost: a\r\n\r\n".repeat(100);
    let ask_on = async { while socket.write_all(requests.as_bytes()).await.is_ok() {} };
    timeout(DEADLINE, ask_on)
        .await
        .expect("the node closes the connection");
    node.stop().await;
}

/// Changes of members may take a minute. A join that continues must not be reported as failed.
#[tokio::test]
async fn a_change_of_members_may_take_longer_than_other_requests() {
    let node = EmbeddedNode::start_with(|settings| {
        settings.write_timeout = Some("100ms".parse().expect("a span"));
        settings.http_timeout = Some("200ms".parse().expect("a span"));
    })
    .await;

    // This member accepts connections but does not answer. The node waits some seconds for it.
    let silent = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = format!(
        "127.0.0.1:{}",
        silent.local_addr().expect("an address").port() - PEER_OFFSET
    );
    let request = HttpRequest::new("POST", "/roster/v1/cluster/members")
        .json(&serde_json::json!({"address": address}));

    let answer = request.to(&node).await;
    let said = answer.text();
    assert_eq!(answer.status, 503, "{said}");
    assert!(said.contains("timed out"), "{said}");
    node.stop().await;
}
