//! Single checks of real sockets.

use mysql_common::{
    constants::{CapabilityFlags, StatusFlags},
    io::ParseBuf,
    packets::{HandshakePacket, SslRequest},
    proto::{MyDeserialize, MySerialize},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};

use super::*;

fn probe(ip: &str, port: u16, checker: HealthChecker) -> Probe {
    Probe {
        ip: ip.into(),
        port,
        checker,
        timeout: 10_000,
    }
}

async fn listen() -> (TcpListener, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("bound").port();
    (listener, port)
}

async fn outcome(probe: Probe) -> ProbeResult {
    run(&probe, &Shared::new(ProbeTargets::All, 1)).await
}

async fn check(port: u16, checker: HealthChecker) -> ProbeResult {
    outcome(probe("127.0.0.1", port, checker)).await
}

/// Checks a port where nobody answers.
async fn check_silent(checker: HealthChecker) -> ProbeResult {
    let (_silent, port) = listen().await;
    outcome(Probe {
        timeout: 100,
        ..probe("127.0.0.1", port, checker)
    })
    .await
}

fn certain_failure(reason: &str) -> ProbeResult {
    ProbeResult::Failed {
        certain: true,
        reason: reason.into(),
    }
}

fn uncertain_failure(reason: &str) -> ProbeResult {
    ProbeResult::Failed {
        certain: false,
        reason: reason.into(),
    }
}

/// A server that answers each connection with these bytes, after it read something. Returns what it
/// read.
async fn server(answer: &'static [u8]) -> (u16, JoinHandle<String>) {
    let (listener, port) = listen().await;
    let served = tokio::spawn(async move {
        let (mut socket, _) = listener.accept().await.expect("a connection");
        let mut read = vec![0; 1_024];
        let count = socket.read(&mut read).await.expect("a request");
        socket.write_all(answer).await.expect("written");
        // The check may have closed the connection.
        let _ = socket.shutdown().await;
        String::from_utf8_lossy(&read[..count]).into_owned()
    });
    (port, served)
}

#[tokio::test]
async fn a_tcp_check_needs_somebody_who_listens() {
    let (listener, port) = listen().await;
    for _ in 0..20 {
        assert_eq!(check(port, HealthChecker::Tcp).await, ProbeResult::Passed);
    }
    assert_eq!(
        outcome(probe("localhost", port, HealthChecker::Tcp)).await,
        ProbeResult::Passed
    );

    #[cfg(target_os = "linux")]
    {
        let listener = listener.into_std().expect("a socket");
        let seen = listener.accept().map(drop).map_err(|error| error.kind());
        assert_eq!(
            seen,
            Err(std::io::ErrorKind::WouldBlock),
            "the program does not see the checks"
        );
        drop(listener);
    }
    #[cfg(not(target_os = "linux"))]
    drop(listener);

    assert_eq!(
        check(port, HealthChecker::Tcp).await,
        certain_failure("connect: refused")
    );
}

#[tokio::test]
async fn a_host_that_cannot_be_resolved_does_not_pass() {
    // No DNS query can contain an empty label, so the lookup fails on this machine.
    let unknown = Probe {
        timeout: 500,
        ..probe("no-such-host..invalid", 80, HealthChecker::Tcp)
    };

    assert_ne!(outcome(unknown).await, ProbeResult::Passed);
}

#[tokio::test(start_paused = true)]
async fn the_result_is_unknown_while_all_lookups_are_busy() {
    let result = run(
        &probe("a", 80, HealthChecker::Tcp),
        &Shared::new(ProbeTargets::All, 0),
    )
    .await;

    assert_eq!(result, ProbeResult::Unknown);
}

#[tokio::test]
async fn an_http_check_reads_the_status_only() {
    let http = |headers: &str| HealthChecker::Http {
        path: "/up now?x=%31".into(),
        headers: headers.into(),
        expected_response_code: 200,
    };
    let (port, served) = server(b"HTTP/1.1 200 OK\r\nContent-Length: 1000000\r\n\r\n").await;
    assert_eq!(
        check(port, http("X-A: 1|Host:db.example|broken|: 2")).await,
        ProbeResult::Passed
    );
    let request = served.await.expect("served").to_lowercase();
    assert!(
        request.starts_with("get /up%20now?x=%31 http/1.1\r\n"),
        "{request}"
    );
    assert!(
        request.contains("x-a: 1\r\n") && request.contains("host: db.example\r\n"),
        "{request}"
    );
    for (answer, expected) in [
        (
            &b"HTTP/1.1 503 Busy\r\n\r\n"[..],
            uncertain_failure("GET /up%20now: status 503"),
        ),
        (
            b"HTTP/1.1 302 Found\r\nLocation: /\r\n\r\n",
            uncertain_failure("GET /up%20now: status 302"),
        ),
        (
            b"HTTP/1.1 404 No\r\n\r\n",
            certain_failure("GET /up%20now: status 404"),
        ),
        (
            b"220 mail.example ESMTP\r\n",
            certain_failure("GET /up%20now: no HTTP response"),
        ),
        (b"", uncertain_failure("GET /up%20now: connection closed")),
    ] {
        let (port, _served) = server(answer).await;
        assert_eq!(check(port, http("")).await, expected);
    }
    assert_eq!(
        check_silent(http("")).await,
        uncertain_failure("GET /up%20now: timeout after 100ms")
    );
}

async fn send(socket: &mut TcpStream, number: u8, packet: &[u8]) {
    let mut head = (packet.len() as u32).to_le_bytes();
    head[3] = number;
    socket
        .write_all(&[&head, packet].concat())
        .await
        .expect("written");
}

/// The next packet. Empty if the check closed the connection.
async fn receive(socket: &mut TcpStream) -> Vec<u8> {
    let mut head = [0; 4];
    if socket.read_exact(&mut head).await.is_err() {
        return Vec::new();
    }
    let mut packet = vec![0; usize::from(head[0])];
    socket.read_exact(&mut packet).await.expect("a packet");
    packet
}

/// What the MySQL server says to the password.
#[derive(PartialEq, Eq)]
enum Login {
    Accepted,
    Denied,
}

async fn greet(socket: &mut TcpStream) {
    let flags = CapabilityFlags::CLIENT_PROTOCOL_41
        | CapabilityFlags::CLIENT_SECURE_CONNECTION
        | CapabilityFlags::CLIENT_PLUGIN_AUTH
        | CapabilityFlags::CLIENT_SSL;
    let (rest, method) = (
        Some(&b"123456789012\0"[..]),
        Some(&b"caching_sha2_password\0"[..]),
    );
    let mut greeting = Vec::new();
    HandshakePacket::new(
        10,
        &b"8.0.40"[..],
        1,
        [7; 8],
        rest,
        flags,
        45,
        StatusFlags::empty(),
        method,
    )
    .serialize(&mut greeting);
    send(socket, 0, &greeting).await;
}

/// A MySQL server for one connection. `read_only` is the answer to the query.
async fn mysql_server(outcome: Login, read_only: &'static [u8]) -> u16 {
    let (listener, port) = listen().await;
    tokio::spawn(async move {
        let (mut socket, _) = listener.accept().await.expect("a connection");
        greet(&mut socket).await;
        let login = receive(&mut socket).await;
        if login.windows(13).any(|part| part == b"roster-check\0") {
            return send(
                &mut socket,
                2,
                b"\xff\x15\x04#28000Access denied for user 'roster-check'",
            )
            .await;
        }
        assert!(
            login.windows(8).any(|part| part == b"checker\0"),
            "{login:?}"
        );
        // Asks for another login method.
        send(
            &mut socket,
            2,
            b"\xfemysql_native_password\x0012345678901234567890\0",
        )
        .await;
        assert_eq!(receive(&mut socket).await.len(), 20);
        if outcome == Login::Denied {
            return send(
                &mut socket,
                4,
                b"\xff\x15\x04#28000Access denied for user 'checker'",
            )
            .await;
        }
        send(&mut socket, 4, &[0, 0, 0, 2, 0, 0, 0]).await;
        assert_eq!(receive(&mut socket).await, b"\x03SELECT @@read_only");
        let name = b"\x03def\x00\x00\x00\x0b@@read_only\x00\
                     \x0c\x3f\x00\x01\x00\x00\x00\x08\x80\x00\x00\x00\x00";
        for (number, packet) in (1..).zip([
            &b"\x01"[..],
            name,
            b"\xfe\0\0\x02\0",
            read_only,
            b"\xfe\0\0\x02\0",
        ]) {
            send(&mut socket, number, packet).await;
        }
        assert_eq!(receive(&mut socket).await, b"\x01", "it says goodbye");
    });
    port
}

#[tokio::test]
async fn a_mysql_check_logs_in_and_asks() {
    let checker = || HealthChecker::Mysql {
        user: Some("checker".into()),
        password: Some("secret".into()),
        command: Some("SELECT @@read_only".into()),
    };
    assert_eq!(
        check(mysql_server(Login::Accepted, b"\x010").await, checker()).await,
        ProbeResult::Passed
    );
    let replica = check(mysql_server(Login::Accepted, b"\x011").await, checker()).await;
    assert_eq!(replica, certain_failure("MySQL: the server is read-only"));
    let rejected = check(mysql_server(Login::Denied, b"").await, checker()).await;
    assert_eq!(
        rejected,
        certain_failure("MySQL: Access denied for user 'checker' (1045)")
    );
    let greeting = HealthChecker::Mysql {
        user: None,
        password: None,
        command: None,
    };
    assert_eq!(
        check(mysql_server(Login::Accepted, b"").await, greeting.clone()).await,
        ProbeResult::Passed
    );
    assert_eq!(
        check_silent(greeting).await,
        uncertain_failure("MySQL: timeout after 100ms")
    );
}

/// A MySQL server that answers each login with `answer`. Also returns the first
/// packet of each client.
async fn stubborn_mysql_server(
    answer: &'static [u8],
) -> (u16, Arc<Mutex<Vec<Vec<u8>>>>, JoinHandle<()>) {
    let (listener, port) = listen().await;
    let logins = Arc::<Mutex<Vec<_>>>::default();
    let seen = logins.clone();
    let server = tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            let logins = seen.clone();
            tokio::spawn(async move {
                greet(&mut socket).await;
                let login = receive(&mut socket).await;
                if !login.is_empty() {
                    logins.lock().push(login);
                    send(&mut socket, 2, answer).await;
                }
            });
        }
    });
    (port, logins, server)
}

fn mysql_check(port: u16, password: Option<&str>) -> Probe {
    let checker = HealthChecker::Mysql {
        user: password.map(|_| "checker".into()),
        password: password.map(Into::into),
        command: None,
    };
    probe("127.0.0.1", port, checker)
}

#[tokio::test]
async fn a_failed_mysql_login_is_not_repeated_by_the_next_probes() {
    let (port, logins, server) = stubborn_mysql_server(b"\xff\x15\x04#28000Denied").await;
    let shared = Shared::new(ProbeTargets::All, 1);
    let denied = certain_failure("MySQL: Denied (1045)");

    for (password, expected) in [
        (None, ProbeResult::Passed),
        (Some("wrong"), denied.clone()),
        (Some("corrected"), denied),
    ] {
        for _ in 0..3 {
            assert_eq!(run(&mysql_check(port, password), &shared).await, expected);
        }
        assert_eq!(std::mem::take(&mut *logins.lock()).len(), 1, "{password:?}");
    }

    // A server that stops is noticed during the pause.
    server.abort();
    server.await.expect_err("was aborted");
    let stopped = run(&mysql_check(port, None), &shared).await;
    assert_eq!(stopped, certain_failure("connect: refused"));
}

#[tokio::test]
async fn a_login_to_a_locked_mysql_account_is_not_repeated_either() {
    let (port, logins, _server) = stubborn_mysql_server(b"\xff\x2e\x0c#HY000Locked").await;
    let shared = Shared::new(ProbeTargets::All, 1);

    for _ in 0..3 {
        let result = run(&mysql_check(port, Some("secret")), &shared).await;
        assert_eq!(result, certain_failure("MySQL: Locked (3118)"));
    }
    assert_eq!(logins.lock().len(), 1);
}

#[tokio::test]
async fn a_mysql_server_that_demands_tls_is_not_unhealthy() {
    let (port, logins, _server) = stubborn_mysql_server(b"\xff\x57\x0c#HY000Insecure").await;
    let shared = Shared::new(ProbeTargets::All, 1);
    let result = run(&mysql_check(port, None), &shared).await;
    assert_eq!(result, ProbeResult::Passed);

    for _ in 0..2 {
        let result = run(&mysql_check(port, Some("secret")), &shared).await;
        assert_eq!(result, ProbeResult::Unknown);
    }
    let last = logins.lock().pop().expect("a packet");
    let request = SslRequest::deserialize((), &mut ParseBuf(&last)).expect("asks for TLS");
    assert!(request.capabilities().contains(CapabilityFlags::CLIENT_SSL));
}

#[tokio::test]
async fn a_node_for_other_machines_does_not_check_its_own() {
    let (_listener, port) = listen().await;
    let targets = ProbeTargets::default_for([0, 0, 0, 0].into());
    for host in [
        "127.0.0.1",
        "localhost",
        "2130706433",
        "127.1",
        "0.0.0.0",
        "::",
        "[::1]",
        "::ffff:127.0.0.1",
    ] {
        let result = run(
            &probe(host, port, HealthChecker::Tcp),
            &Shared::new(targets, 1),
        )
        .await;
        assert_eq!(result, ProbeResult::Unknown, "{host}");
    }
    let allows = |ip: &str| targets.allows(ip.parse().expect("an IP"));
    assert_eq!(
        ["169.254.169.254", "::ffff:169.254.0.1", "fe80::1"].map(allows),
        [false; 3]
    );
    assert_eq!(["10.0.0.1", "2001:db8::1"].map(allows), [true; 2]);
}
