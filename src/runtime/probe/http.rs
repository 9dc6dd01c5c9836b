//! HTTP probes: one GET, of which only the status counts.

use compact_str::{CompactString, format_compact};
use http_body_util::Empty;
use hyper::{
    Request,
    body::Bytes,
    client::conn::http1,
    header::{CONNECTION, HOST, HeaderName, HeaderValue, USER_AGENT},
};
use hyper_util::rt::TokioIo;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use roster_model::Probe;
use tokio::net::TcpStream;

use crate::probe::error::ProbeError;

/// What must be encoded in a path with a query. A `%` stays, because the path may be encoded
/// already.
const ILLEGAL: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'<')
    .add(b'>')
    .add(b'`')
    .add(b'{')
    .add(b'}')
    .add(b'|');

/// Builds the GET request of a probe. `headers` are `name:value`, joined by `|`. They replace
/// default headers such as `Host`, and malformed ones are skipped. An illegal path does not count
/// against the instance.
pub(super) fn request(
    probe: &Probe,
    path: &str,
    headers: &str,
) -> Result<Request<Empty<Bytes>>, ProbeError> {
    let encoded = utf8_percent_encode(path, ILLEGAL).to_string();
    let host = if probe.ip.contains(':') {
        format_compact!("[{}]", probe.ip.trim_matches(['[', ']']))
    } else {
        probe.ip.clone()
    };

    let mut request = Request::get(if path.is_empty() { "/" } else { &encoded })
        .header(HOST, format!("{host}:{}", probe.port))
        .header(USER_AGENT, concat!("roster/", env!("CARGO_PKG_VERSION")))
        .header(CONNECTION, "close")
        .body(Empty::new())
        // The error is logged, so it must not repeat the path, whose query may hold a token.
        .map_err(|_| {
            ProbeError::Inconclusive("the path or the host is not valid in a URL".to_owned())
        })?;

    // The API of Nacos takes any text. What is no header is left out.
    for (name, value) in headers.split('|').filter_map(parse_header) {
        request.headers_mut().insert(name, value);
    }
    Ok(request)
}

/// Names a request in the reason for a result. Leaves out the query, which may hold a token.
pub(super) fn describe(request: &Request<Empty<Bytes>>) -> CompactString {
    format_compact!("GET {}", request.uri().path())
}

/// Reads a header `name:value`. None if it has another form.
pub fn parse_header(text: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = text.split_once(':')?;
    Some((
        HeaderName::from_bytes(name.trim().as_bytes()).ok()?,
        HeaderValue::from_str(value.trim()).ok()?,
    ))
}

/// Sends the request, and passes if the status is `expected`. Neither reads the body nor follows
/// redirects. A closed connection, 302 and 503 are transient failures; other answers are certain
/// ones.
pub(super) async fn exchange(
    stream: TcpStream,
    request: Request<Empty<Bytes>>,
    expected: u16,
) -> Result<(), ProbeError> {
    let step = describe(&request);
    match fetch_status(stream, request).await {
        Ok(status) if status == expected => Ok(()),
        // As in Nacos, an instance that is busy or redirects may work the next time.
        Ok(status @ (302 | 503)) => {
            Err(ProbeError::soft(format_compact!("{step}: status {status}")))
        }
        Ok(status) => Err(ProbeError::certain(format_compact!(
            "{step}: status {status}"
        ))),
        Err(error) if error.is_parse() => Err(ProbeError::certain(format_compact!(
            "{step}: no HTTP response"
        ))),
        Err(_) => Err(ProbeError::soft(format_compact!(
            "{step}: connection closed"
        ))),
    }
}

/// Sends the request, and drives the connection until the status of the response is known.
async fn fetch_status(stream: TcpStream, request: Request<Empty<Bytes>>) -> hyper::Result<u16> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let answer = sender.send_request(request);
    tokio::pin!(answer, connection);

    let response = tokio::select! {
        biased;
        response = &mut answer => response?,
        // The response may be there although the connection has ended.
        _ = &mut connection => answer.await?,
    };
    Ok(response.status().as_u16())
}
