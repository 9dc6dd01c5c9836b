//! Nodes with authentication, and requests with tokens.

use roster_settings::RawSettings;
use serde_json::{Value, json};

use super::{DEADLINE, EmbeddedNode, HttpRequest, Node, Session, encoded, parsed, payload, until};

pub const ADMIN: &str = "an admin";

/// The key of the recorded Nacos servers.
pub const RECORDED_KEY: &str = "VGhpc0lzTXlDdXN0b21TZWNyZXRLZXkwMTIzNDU2Nzg5MDEyMzQ1Njc4OQ==";

/// A token of the recorded Nacos 2.5.1. It has expired, which only its key can tell.
pub const EXPIRED_TOKEN: &str = "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJuYWNvcyIsImV4cCI6MTc5NTI3MTI1M30.\
                                 BxKRV0LldRAQ1AecadIaKje07ohlcmxGy29G5CjfcA0";

pub fn auth_on(raw: &mut RawSettings) {
    raw.auth = "on".parse().ok();
    raw.admin_password = ADMIN.parse().ok();
}

/// Starts a node with permissions, and with the admin and the key of the recorded Nacos servers.
/// Returns a token of the admin.
pub async fn start_as_recorded(password: &str) -> (EmbeddedNode, String) {
    let chosen = password.parse().ok();
    let node = EmbeddedNode::start_with(|raw| {
        (raw.auth, raw.admin_password) = ("on".parse().ok(), chosen);
    })
    .await;
    let token = log_in(&node, "nacos", password).await;
    let key = json!({ "key": RECORDED_KEY });
    let (status, body) = ask(
        &node,
        "POST",
        "/roster/v1/access/token-key",
        &token,
        Some(&key),
    )
    .await;
    assert_eq!(status, 200, "{body}");
    (node, token)
}

/// Sends a request with a token. Returns the status and the body.
pub async fn ask(
    node: &Node,
    method: &str,
    target: &str,
    token: &str,
    body: Option<&Value>,
) -> (u16, String) {
    let mut request =
        HttpRequest::new(method, target).headers(&[("Content-Type", "application/json")]);
    request.headers.extend(
        (!token.is_empty()).then(|| ("Authorization".to_owned(), format!("Bearer {token}"))),
    );
    request.body = body.map(|body| body.to_string().into_bytes());
    let answer = request.to(node).await;
    (
        answer.status,
        String::from_utf8_lossy(&answer.body).into_owned(),
    )
}

/// A gRPC request with a token.
pub fn signed(
    kind: &str,
    body: &dyn std::fmt::Display,
    token: &str,
) -> roster_wire::proto::Payload {
    let mut request = payload(kind, body.to_string());
    request
        .metadata
        .as_mut()
        .expect("metadata")
        .headers
        .insert("accessToken".into(), token.into());
    request
}

pub async fn done(node: &Node, method: &str, target: &str, token: &str) {
    let (status, body) = ask(node, method, target, token, None).await;
    assert_eq!(status, 200, "{method} {target}: {body}");
}

/// The body of a successful GET request with a token.
pub async fn read(node: &Node, target: &str, token: &str) -> String {
    let (status, body) = ask(node, "GET", target, token, None).await;
    assert_eq!(status, 200, "GET {target}: {body}");
    body
}

/// Posts JSON with a token. Returns the status.
pub async fn post_json(node: &Node, target: &str, token: &str, body: &Value) -> u16 {
    ask(node, "POST", target, token, Some(body)).await.0
}

/// Sends a gRPC request with a token. Returns the body of the response.
pub async fn call_signed(
    session: &Session,
    kind: &str,
    body: &dyn std::fmt::Display,
    token: &str,
) -> Value {
    let answer = session.client.unary(signed(kind, body, token)).await;
    answer.expect("answered").body
}

/// Logs in, and returns the token. A busy node may throttle the first attempts.
pub async fn log_in(node: &Node, user: &str, password: &str) -> String {
    // Before the node has its first admin, a login would fail and appear in the audit log.
    node.wait_until_ready().await;

    let path = format!(
        "/nacos/v1/auth/users/login?{}",
        encoded(&[("username", user), ("password", password)])
    );
    let (_, login) = until("the login succeeds", DEADLINE, async || {
        Some(node.http("POST", &path).await).filter(|(status, _)| *status == 200)
    })
    .await;
    parsed(&login)["accessToken"]
        .as_str()
        .expect("a token")
        .to_owned()
}

/// Creates a user that may do `action` with `resource`, and logs in. Returns the token.
pub async fn user(node: &Node, admin: &str, name: &str, resource: &str, action: &str) -> String {
    for change in [
        format!("user?username={name}&password=pw"),
        format!("role?role=of-{name}&username={name}"),
        format!("permission?role=of-{name}&resource={resource}&action={action}"),
    ] {
        done(node, "POST", &format!("/nacos/v3/auth/{change}"), admin).await;
    }
    log_in(node, name, "pw").await
}

/// Waits until the node closes the connection.
pub async fn closed(session: &Session) {
    assert_eq!(
        session.stream.wait_end().await,
        Some(tonic::Code::Unavailable)
    );
}
