//! An HTTP client for the API of a node.

use std::{path::Path, time::Duration};

use anyhow::{Context, anyhow};
use base64::{Engine, prelude::BASE64_STANDARD};
use http_body_util::{BodyExt, Full};
use hyper::{
    Method, Request, StatusCode,
    body::Bytes,
    header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT},
};
use serde_json::Value;

use crate::{
    api::http,
    auth::COMMAND_LINE_AGENT,
    bridge::remote::form,
    cli::{
        ApiArgs,
        new_file::{FileAccess, NewFile},
        node_address::NodeAddress,
    },
    server::settings::login_of_commands,
};

/// Timeout for reads.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for changes. It is longer than the default `http_timeout` of a node, so the node's own error arrives first.
const CHANGING: Duration = Duration::from_secs(35);
/// Timeout for changes of the cluster and for backups. It is longer than the node's own timeout for them.
pub(super) const OPERATION: Duration = http::OPERATION.saturating_add(Duration::from_secs(5));
/// Timeout for health probes.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

impl ApiArgs {
    /// Reads `path` of the native API.
    pub(super) async fn get(&self, path: &str, query: &[(&str, &str)]) -> anyhow::Result<Value> {
        self.call(TIMEOUT, Method::GET, path, query, None).await
    }

    /// Sends a change to `path` of the native API.
    pub(super) async fn post(&self, path: &str, body: &Value) -> anyhow::Result<Value> {
        self.call(CHANGING, Method::POST, path, &[], Some(body)).await
    }

    /// Removes something at `path` of the native API.
    pub(super) async fn delete(&self, path: &str, query: &[(&str, &str)]) -> anyhow::Result<Value> {
        self.call(CHANGING, Method::DELETE, path, query, None).await
    }

    /// Sends a request to `path` of the native API and returns the JSON of the response.
    pub(super) async fn call(
        &self,
        timeout: Duration,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Option<&Value>,
    ) -> anyhow::Result<Value> {
        let (server, query) = (&self.server, form(query));
        let uri = server.url(&format!("/roster/v1{path}?{query}"));
        let body = Full::new(Bytes::from(body.map(Value::to_string).unwrap_or_default()));
        let request =
            Request::builder().method(method).uri(&uri).header(CONTENT_TYPE, "application/json").body(body)?;
        let (status, body) = exchange(timeout, server, request).await?;
        if status.is_success() {
            return serde_json::from_slice(&body).with_context(|| format!("the answer of {server} is not JSON"));
        }
        Err(refused(status, &body))
    }
}

/// Sends a request to the part of the Nacos API that manages users. Returns its data.
pub(super) async fn call_account(
    server: &NodeAddress,
    method: Method,
    path: &str,
    params: &[(&str, &str)],
) -> anyhow::Result<Value> {
    call_nacos(server, method, &format!("/v3/auth{path}"), params).await
}

/// Sends a request to a path of the Nacos API that nodes also serve without a context path. Returns its data.
pub(super) async fn call_nacos(
    server: &NodeAddress,
    method: Method,
    path: &str,
    params: &[(&str, &str)],
) -> anyhow::Result<Value> {
    let uri = server.url(path);
    // The form and not the path, because paths are often logged.
    let request = Request::builder().method(method).uri(uri).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
    nacos_data(exchange(CHANGING, server, request.body(Full::new(form(params).into()))?).await?)
}

/// Sends a file to `path` of the v3 API of Nacos. Returns its data.
pub(super) async fn upload(server: &NodeAddress, path: &str, file: &[u8]) -> anyhow::Result<Value> {
    let boundary = uuid::Uuid::new_v4();
    let head = format!("--{boundary}\r\nContent-Disposition: form-data; name=\"file\"; filename=\"file\"\r\n\r\n");
    let body = [head.as_bytes(), file, format!("\r\n--{boundary}--\r\n").as_bytes()].concat();
    let request =
        Request::post(server.url(path)).header(CONTENT_TYPE, format!("multipart/form-data; boundary={boundary}"));
    nacos_data(exchange(http::BATCH_TIMEOUT, server, request.body(Full::new(body.into()))?).await?)
}

/// The data in a response of the v3 API of Nacos. Some of its errors have the status 200.
fn nacos_data((status, body): (StatusCode, Bytes)) -> anyhow::Result<Value> {
    let mut answer: Value = serde_json::from_slice(&body).unwrap_or_default();
    let is_done = status.is_success() && answer["code"].as_u64().is_none_or(|code| code == 0);
    if is_done { Ok(answer["data"].take()) } else { Err(refused(status, &body)) }
}

fn refused(status: StatusCode, body: &[u8]) -> anyhow::Error {
    let answer: Value = serde_json::from_slice(body).unwrap_or_default();
    match answer["data"].as_str().or(answer["message"].as_str()) {
        Some(why) => anyhow!("refused: {why}"),
        None => anyhow!("the node answered {status}: {}", super::printable(String::from_utf8_lossy(body).trim())),
    }
}

/// Downloads `path` of the node at `server` to a new file and returns its length in bytes. If the download fails, no file is
/// left.
pub(super) async fn download(server: &NodeAddress, path: &str, file: &Path) -> anyhow::Result<u64> {
    let mut out = NewFile::create(file, FileAccess::Owner)?;
    let mut request = Request::get(server.url(path)).body(Full::<Bytes>::default())?;
    add_login(&mut request)?;
    let client = server.client()?;
    let response = tokio::time::timeout(OPERATION, client.request(request)).await;
    let response = response.with_context(|| format!("the node at {server} did not answer within {OPERATION:?}"))?;
    let response = response.with_context(|| format!("cannot reach a node at {server}"))?;
    let status = response.status();
    let mut body = response.into_body();
    if !status.is_success() {
        return Err(refused(status, &body.collect().await?.to_bytes()));
    }
    let mut length = 0;
    while let Some(frame) = tokio::time::timeout(TIMEOUT, body.frame()).await.context("the node stopped sending")? {
        if let Ok(bytes) = frame.context("the node stopped sending")?.into_data() {
            length += bytes.len() as u64;
            out.write(&bytes).await?;
        }
    }
    out.finish().await?;
    Ok(length)
}

/// Asks the node at `server` for a health probe: `liveness` or `readiness`.
pub(super) async fn probe(server: &NodeAddress, probe: &str) -> anyhow::Result<bool> {
    // Nodes serve this path without a context path too, so the command need not know the context path.
    let request = Request::get(server.url(&format!("/v2/console/health/{probe}"))).body(Full::default())?;
    let (status, body) = exchange(PROBE_TIMEOUT, server, request).await?;
    if status.is_client_error() { Err(refused(status, &body)) } else { Ok(status.is_success()) }
}

/// Adds the name of this program, and the user and the password from the environment. Other users of the machine could see them in a flag.
fn add_login(request: &mut Request<Full<Bytes>>) -> anyhow::Result<()> {
    request.headers_mut().insert(USER_AGENT, COMMAND_LINE_AGENT.parse()?);
    if let Some((user, password)) = login_of_commands() {
        let value = format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")));
        request.headers_mut().insert(AUTHORIZATION, value.parse()?);
    }
    Ok(())
}

async fn exchange(
    timeout: Duration,
    server: &NodeAddress,
    mut request: Request<Full<Bytes>>,
) -> anyhow::Result<(StatusCode, Bytes)> {
    add_login(&mut request)?;
    let unknown =
        if request.method() == Method::GET { "" } else { "; the change may still happen, check before you repeat it" };
    let client = server.client()?;
    let exchange = async {
        let response = client.request(request).await?;
        let status = response.status();
        anyhow::Ok((status, response.into_body().collect().await?.to_bytes()))
    };
    tokio::time::timeout(timeout, exchange)
        .await
        .with_context(|| format!("the node at {server} did not answer within {timeout:?}{unknown}"))?
        .with_context(|| format!("cannot reach a node at {server}"))
}
