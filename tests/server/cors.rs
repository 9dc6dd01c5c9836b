//! CORS: which sites may call the node from a browser.

use tokio::{io::AsyncWriteExt, net::TcpStream};

use crate::support::{EmbeddedNode, HttpAnswer, HttpRequest, Node, read_head};

const OPS: &str = "https://ops.example.com";
const LIST: &str = "/nacos/v1/ns/instance/list?serviceName=s";

async fn allowing(origins: &str) -> EmbeddedNode {
    EmbeddedNode::start_with(|settings| {
        settings.cors_origins = Some(origins.parse().expect("legal"));
    })
    .await
}

async fn ask(node: &Node, method: &str, target: &str, headers: &[(&str, &str)]) -> HttpAnswer {
    HttpRequest::new(method, target)
        .headers(headers)
        .to(node)
        .await
}

/// Sends the request that a browser sends before an unusual one.
async fn preflight(node: &Node, origin: &str) -> HttpAnswer {
    let headers = [
        ("Origin", origin),
        ("Access-Control-Request-Method", "PUT"),
        (
            "Access-Control-Request-Headers",
            "accesstoken,authorization,content-type",
        ),
    ];
    ask(node, "OPTIONS", "/nacos/v1/ns/instance", &headers).await
}

#[tokio::test]
async fn pages_of_allowed_origins_may_call_the_node_and_read_errors() {
    let node = allowing("https://ops.example.com,http://localhost:3000").await;
    for origin in [OPS, "http://localhost:3000"] {
        let allowed = preflight(&node, origin).await;
        assert_eq!(
            (
                allowed.status,
                allowed.header("access-control-allow-origin")
            ),
            (200, Some(origin))
        );
        assert_eq!(
            allowed.header("access-control-allow-credentials"),
            Some("true")
        );
        let methods = allowed
            .header("access-control-allow-methods")
            .expect("methods");
        assert!(
            ["GET", "POST", "PUT", "PATCH", "DELETE"]
                .iter()
                .all(|method| methods.contains(method)),
            "{methods}"
        );
        let headers = allowed.header("access-control-allow-headers");
        assert_eq!(headers, Some("accesstoken,authorization,content-type"));
    }
    for (target, status) in [
        (LIST, 200),
        ("/nacos/v1/ns/instance/list", 400),
        ("/nacos/v1/ns/nothing", 501),
        ("/nothing", 404),
        ("/metrics", 200),
    ] {
        let answer = ask(&node, "GET", target, &[("Origin", OPS)]).await;
        assert_eq!(
            (answer.status, answer.header("access-control-allow-origin")),
            (status, Some(OPS)),
            "{target}"
        );
        assert!(
            answer
                .header("vary")
                .is_some_and(|vary| vary.contains("origin")),
            "caches store one response for each origin"
        );
    }
    for origin in [
        "https://evil.example.com",
        "http://ops.example.com",
        "https://ops.example.com.evil.com",
        "null",
    ] {
        assert_eq!(
            preflight(&node, origin)
                .await
                .header("access-control-allow-origin"),
            None,
            "{origin}"
        );
        let answer = ask(&node, "GET", LIST, &[("Origin", origin)]).await;
        assert_eq!(
            (answer.status, answer.header("access-control-allow-origin")),
            (200, None),
            "{origin}"
        );
    }
    node.stop().await;
}

#[tokio::test]
async fn a_page_can_read_a_timeout_error() {
    let node = EmbeddedNode::start_with(|settings| {
        settings.cors_origins = Some(OPS.parse().expect("legal"));
        settings.write_timeout = Some("10ms".parse().expect("legal"));
        settings.http_timeout = Some("20ms".parse().expect("legal"));
    })
    .await;

    // The body is announced but never sent.
    let head = format!(
        "GET {LIST} HTTP/1.1\r\nHost: 127.0.0.1\r\nOrigin: {OPS}\r\nContent-Length: 10\r\n\
         Content-Type: application/x-www-form-urlencoded\r\n\r\n"
    );
    let connecting = TcpStream::connect(("127.0.0.1", node.http_port()));
    let mut socket = connecting.await.expect("the node accepts");
    socket.write_all(head.as_bytes()).await.expect("written");

    let answer = read_head(&mut socket).await;
    assert_eq!(
        (answer.status, answer.header("access-control-allow-origin")),
        (408, Some(OPS))
    );
    node.stop().await;
}

#[tokio::test]
async fn no_origin_is_allowed_by_default_and_all_can_be() {
    let node = allowing("*").await;
    let allowed = preflight(&node, OPS).await;
    assert_eq!(
        (
            allowed.status,
            allowed.header("access-control-allow-origin")
        ),
        (200, Some("*"))
    );
    assert_eq!(allowed.header("access-control-allow-credentials"), None);
    node.stop().await;

    let node = EmbeddedNode::start().await;
    for answer in [
        preflight(&node, OPS).await,
        ask(&node, "GET", LIST, &[("Origin", OPS)]).await,
    ] {
        let told = answer
            .headers
            .iter()
            .find(|(name, _)| name.starts_with("access-control") || name == "vary");
        assert_eq!(told, None);
    }
    node.stop().await;
}

#[tokio::test]
async fn a_page_of_another_site_can_change_nothing_on_a_node_without_a_login() {
    let node = allowing(OPS).await;
    let register = "/nacos/v1/ns/instance?serviceName=s&ip=10.0.0.1&port=80&ephemeral=false";
    for headers in [
        vec![("Origin", "https://evil.example.com")],
        vec![("Sec-Fetch-Site", "cross-site")],
    ] {
        for target in [
            register,
            "/roster/v1/cluster/members",
            "/nacos/v3/auth/user?username=a&password=b",
        ] {
            assert_eq!(
                ask(&node, "POST", target, &headers).await.status,
                403,
                "{target}"
            );
        }
        // A GET that changes something.
        let moved = "/nacos/v2/core/loader/reloadCurrent?count=0";
        assert_eq!(ask(&node, "GET", moved, &headers).await.status, 403);
    }
    // The name of such a site can lead to this machine.
    assert_eq!(
        ask(&node, "GET", LIST, &[("Host", "evil.example.com")])
            .await
            .status,
        403
    );
    assert!(
        node.http("GET", LIST).await.1.contains(r#""hosts":[]"#),
        "nothing was registered"
    );
    assert_eq!(
        ask(&node, "POST", register, &[("Origin", OPS)])
            .await
            .status,
        200
    );
    node.stop().await;
}
