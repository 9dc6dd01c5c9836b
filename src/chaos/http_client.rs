//! An HTTP client for the Nacos API and the native API, whose calls have a timeout.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use reqwest::{
    Client, ClientBuilder, Method,
    header::{CONTENT_TYPE, USER_AGENT},
};
use roster_harness::client::AccessToken;
use roster_schema::{Endpoint, EndpointInput, EndpointMethod};
use serde_json::Value;
use tokio::sync::Notify;

/// Longer than a node waits for a majority. With a shorter timeout, the outcome of most writes
/// would be unknown.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How many characters of a rejection are quoted.
const QUOTED: usize = 120;

#[derive(Clone)]
pub(crate) struct HttpClient {
    client: Client,
    /// `http` or `https`.
    pub scheme: &'static str,
    /// The prefix of the Nacos API, without a trailing slash.
    pub context_path: String,
    /// The namespace of all requests to the Nacos API. `None` for the default one.
    pub namespace: Option<String>,
    pub timeout: Duration,
    /// The name of the SDK that the client imitates.
    pub agent: Option<&'static str>,
    pub token: AccessToken,
    /// Notified when a node rejects the token.
    pub token_rejected: Arc<Notify>,
}

impl HttpClient {
    /// A client without TLS and without a login, for the default namespace.
    pub(crate) fn new(builder: ClientBuilder) -> Result<Self> {
        Ok(Self {
            client: builder.pool_idle_timeout(Duration::from_secs(5)).build()?,
            scheme: "http",
            context_path: "/nacos".to_owned(),
            namespace: None,
            timeout: TIMEOUT,
            agent: None,
            token: AccessToken::default(),
            token_rejected: Arc::default(),
        })
    }

    /// Calls the Nacos API, and returns the status and the body. `target` is a path and a query,
    /// such as `/v1/cs/configs?dataId=a&group=b`. The namespace is added to each query.
    pub(crate) async fn call(
        &self,
        method: Method,
        node: &str,
        target: &str,
        body: Bytes,
    ) -> Result<(u16, Bytes)> {
        let mut target = format!("{}{target}", self.context_path);
        if let Some(namespace) = &self.namespace
            && target.contains('?')
        {
            // The API v1 has another name for the namespace of a config.
            target += &format!("&namespaceId={namespace}&tenant={namespace}");
        }
        self.send(method, node, &target, body).await
    }

    /// Calls the Nacos API with a form, and returns the body. Fails unless the node reports
    /// success.
    pub(crate) async fn require(
        &self,
        method: Method,
        node: &str,
        target: &str,
        form: &str,
    ) -> Result<Bytes> {
        let (status, body) = self
            .call(method, node, target, form.to_owned().into())
            .await?;
        // Some operations of Nacos report a failure with status 200.
        ensure!(
            status == 200 && body != "false",
            "status {status}: {}",
            quote(&body)
        );
        Ok(body)
    }

    /// Reads JSON from the Nacos API.
    pub(crate) async fn get(&self, node: &str, target: &str) -> Result<Value> {
        let body = self.require(Method::GET, node, target, "").await?;
        serde_json::from_slice(&body).context("the answer is no JSON")
    }

    /// Calls an endpoint of the native API. `None` if that fails in any way.
    pub(crate) async fn ask<I: EndpointInput, O>(
        &self,
        node: &str,
        endpoint: Endpoint<I, O>,
        input: &I,
    ) -> Option<O> {
        let request = endpoint.request(input);
        let method = match request.method {
            EndpointMethod::Get => Method::GET,
            EndpointMethod::Post => Method::POST,
            EndpointMethod::Delete => Method::DELETE,
        };

        let target = request.target();
        match self.send(method, node, &target, request.body.into()).await {
            Ok((200, body)) => endpoint.decode(&body).ok(),
            _ => None,
        }
    }

    /// Sends a request to a path below the root. Its body is a form or a JSON object.
    pub(crate) async fn send(
        &self,
        method: Method,
        node: &str,
        target: &str,
        body: Bytes,
    ) -> Result<(u16, Bytes)> {
        let url = format!("{}://{node}{target}", self.scheme);
        let mut request = self.client.request(method, url).timeout(self.timeout);
        if let Some(token) = self.token.get() {
            request = request.bearer_auth(token);
        }
        if let Some(agent) = self.agent {
            request = request.header(USER_AGENT, agent);
        }
        if body.starts_with(b"{") {
            request = request.header(CONTENT_TYPE, "application/json").body(body);
        } else if !body.is_empty() {
            request = request
                .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
                .body(body);
        }

        let response = request.send().await.map_err(reqwest::Error::without_url)?;
        let status = response.status().as_u16();
        if matches!(status, 401 | 403) {
            self.token_rejected.notify_one();
        }
        Ok((status, response.bytes().await?))
    }
}

/// The beginning of a response, as one printable line.
pub(crate) fn quote(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    text.chars()
        .filter(|c| !c.is_control())
        .take(QUOTED)
        .collect()
}

/// Encodes a query or a form.
pub(crate) fn encode(pairs: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new())
        .extend_pairs(pairs)
        .finish()
}
