//! Clients with and without TLS on the same ports.

use std::{io, time::Duration};

use roster_settings::RawSettings;
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::{TlsConnector, client::TlsStream, rustls::pki_types::ServerName};

use crate::support::{Certificates, DEADLINE, EmbeddedNode, RawClient, SETUP, Session};

async fn connect(
    connector: &TlsConnector,
    port: u16,
    name: &'static str,
) -> io::Result<TlsStream<TcpStream>> {
    let socket = TcpStream::connect(("127.0.0.1", port)).await?;
    let name = ServerName::try_from(name).expect("a name");
    timeout(DEADLINE, connector.connect(name, socket))
        .await
        .expect("in time")
}

/// Sends a request and returns the whole response. The client may notice only now that the node
/// rejected it.
async fn ask(connector: &TlsConnector, port: u16) -> io::Result<String> {
    let mut stream = connect(connector, port, "127.0.0.1").await?;
    stream
        .write_all(
            b"GET /v3/console/health/liveness HTTP/1.1\r\nHost: n\r\nConnection: close\r\n\r\n",
        )
        .await?;
    let mut answer = String::new();
    timeout(DEADLINE, stream.read_to_string(&mut answer))
        .await
        .expect("in time")?;
    Ok(answer)
}

async fn node(
    certificates: &Certificates,
    mode: &str,
    change: impl FnOnce(&mut RawSettings),
) -> EmbeddedNode {
    EmbeddedNode::start_with(|settings| {
        certificates.give("n1", mode, settings);
        change(settings);
    })
    .await
}

async fn register(client: &RawClient, ip: &str) {
    let answer = client.register("tls", json!({"ip": ip, "port": 80})).await;
    assert_eq!(answer["resultCode"], 200, "{answer}");
}

#[tokio::test]
async fn both_ports_take_clients_with_and_without_tls() {
    let certificates = Certificates::create(&["n1"]);
    let node = node(&certificates, "both", |_| {}).await;
    let without_alpn = certificates.client(None, &[]);
    for port in [node.http_port(), node.grpc_port()] {
        assert!(
            ask(&without_alpn, port)
                .await
                .expect("answered")
                .starts_with("HTTP/1.1 200")
        );
        assert_eq!(
            node.http_at(port, "GET", "/v3/console/health/liveness")
                .await
                .0,
            200
        );
        for (offered, chosen) in [(&["h2"][..], "h2"), (&["h2", "http/1.1"], "http/1.1")] {
            let stream = connect(&certificates.client(None, offered), port, "n1")
                .await
                .expect("connected");
            assert_eq!(stream.get_ref().1.alpn_protocol(), Some(chosen.as_bytes()));
        }
    }
    let stream = connect(
        &certificates.client(None, &["h2"]),
        node.grpc_port(),
        "localhost",
    )
    .await
    .expect("connected");
    let with = RawClient::over(stream).await.expect("HTTP/2");
    let without = RawClient::open(node.grpc_port()).await;
    for client in [&with, &without] {
        assert_eq!(
            client
                .call("ServerCheckRequest", "{}")
                .await
                .expect("answered")
                .kind,
            "ServerCheckResponse"
        );
    }
}

#[tokio::test]
async fn a_port_for_tls_only_tells_http_clients_to_use_https() {
    let certificates = Certificates::create(&["n1"]);
    let node = node(&certificates, "only", |_| {}).await;
    let (status, body) = node.http("GET", "/v3/console/health/liveness").await;
    assert_eq!(status, 400);
    assert!(
        body.contains("use https:// in front of the address\n"),
        "{body}"
    );
    let (status, _) = node
        .http(
            "POST",
            "/nacos/v1/ns/instance?serviceName=a&ip=10.0.0.1&port=1",
        )
        .await;
    assert_eq!(status, 400);
    let socket = TcpStream::connect(("127.0.0.1", node.grpc_port()))
        .await
        .expect("accepted");
    if let Ok(client) = RawClient::over(socket).await {
        client
            .call("ServerCheckRequest", "{}")
            .await
            .expect_err("gRPC without TLS is rejected");
    }
    assert!(
        ask(&certificates.client(None, &[]), node.http_port())
            .await
            .expect("answered")
            .contains("200")
    );
}

#[tokio::test]
async fn clients_notice_a_node_with_another_ca_or_name() {
    let (certificates, others) = (Certificates::create(&["n1"]), Certificates::create(&["n1"]));
    let node = node(&certificates, "both", |_| {}).await;
    let client = certificates.client(None, &["h2"]);
    connect(&client, node.grpc_port(), "n1")
        .await
        .expect("the right name");
    connect(&client, node.grpc_port(), "n2")
        .await
        .expect_err("another name");
    connect(&others.client(None, &["h2"]), node.grpc_port(), "n1")
        .await
        .expect_err("another CA");
}

#[tokio::test]
async fn clients_need_a_certificate_if_the_settings_say_so() {
    let (certificates, others) = (
        Certificates::create(&["n1", "client"]),
        Certificates::create(&["client"]),
    );
    for required in [false, true] {
        let node = node(&certificates, "only", |settings| {
            settings.tls_client_ca_file =
                certificates.path("ca.pem").to_string_lossy().parse().ok();
            settings.tls_client_certificate_required = Some(required);
        });
        let node = node.await;
        let port = node.http_port();
        assert!(
            ask(&certificates.client(Some("client"), &[]), port)
                .await
                .expect("its certificate is valid")
                .contains("200")
        );
        assert_eq!(
            ask(&certificates.client(None, &[]), port).await.is_ok(),
            !required,
            "required: {required}"
        );
        // The client knows the CA of the node, and has a certificate from another CA.
        for extension in ["pem", "key"] {
            others.replace(
                &format!("foreign.{extension}"),
                &others.path(&format!("client.{extension}")),
            );
            certificates.replace(
                &format!("foreign.{extension}"),
                &others.path(&format!("foreign.{extension}")),
            );
        }
        ask(&certificates.client(Some("foreign"), &[]), port)
            .await
            .expect_err("a certificate of another CA");
    }
}

#[tokio::test]
async fn a_renewed_certificate_is_used_and_no_connection_closes() {
    let certificates = Certificates::create(&["n1", "n2"]);
    let node = node(&certificates, "only", |_| {}).await;
    let client = certificates.client(None, &["h2"]);
    let old = connect(&client, node.grpc_port(), "n1")
        .await
        .expect("connected");
    let old = RawClient::over(old).await.expect("HTTP/2");
    let session = Session {
        stream: old.stream().await,
        client: old,
    };
    let Session {
        client: old,
        stream,
    } = session.set_up(SETUP).await;
    register(&old, "10.0.0.1").await;
    connect(&client, node.grpc_port(), "n2")
        .await
        .expect_err("not renewed yet");
    for extension in ["key", "pem"] {
        certificates.replace(
            &format!("n1.{extension}"),
            &certificates.path(&format!("n2.{extension}")),
        );
    }
    let renewed = async { while connect(&client, node.grpc_port(), "n2").await.is_err() {} };
    timeout(DEADLINE, renewed)
        .await
        .expect("the new certificate is used");
    register(&old, "10.0.0.2").await;
    assert_eq!(stream.end(), None, "the old connection stays open");
}

#[tokio::test]
async fn a_client_that_stops_sending_is_closed_in_time() {
    let certificates = Certificates::create(&["n1"]);
    let node = node(&certificates, "both", |settings| {
        settings.unstable_setup_deadline = "100ms".parse().ok();
    })
    .await;

    let mut sockets = Vec::new();
    for sent in [&b""[..], b"\x16", b"\x16\x03\x01\x02\x00\x01", b"G"] {
        let mut socket = TcpStream::connect(("127.0.0.1", node.grpc_port()))
            .await
            .expect("accepted");
        socket.write_all(sent).await.expect("sent");
        sockets.push(socket);
    }

    for mut socket in sockets {
        let mut rest = Vec::new();
        // An error also means that the node closed the connection.
        let _ = timeout(Duration::from_secs(5), socket.read_to_end(&mut rest))
            .await
            .expect("closed in time");
    }
}
