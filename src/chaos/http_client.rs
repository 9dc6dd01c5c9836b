//! An HTTP client whose calls have a timeout.

use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use reqwest::{Client, Method, header::CONTENT_TYPE};
use roster_net::http::plaintext_client_builder;
use roster_schema::{Endpoint, EndpointInput, EndpointMethod};
use serde_json::Value;

/// Longer than a node waits for a majority. With a shorter timeout, the outcome of most writes
/// would be unknown.
const DEADLINE: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(crate) struct HttpClient(Client);

impl HttpClient {
    pub(crate) fn new() -> Result<Self> {
        Ok(Self(
            plaintext_client_builder()
                .timeout(DEADLINE)
                .pool_idle_timeout(Duration::from_secs(5))
                .build()?,
        ))
    }

    /// Sends a request and returns the status and the body. The body of the request is a form or a
    /// JSON object.
    pub(crate) async fn call(
        &self,
        method: Method,
        node: &str,
        target: &str,
        body: Bytes,
    ) -> Result<(u16, Bytes)> {
        let mut request = self.0.request(method, format!("http://{node}{target}"));
        if !body.is_empty() {
            let kind = if body.starts_with(b"{") {
                "application/json"
            } else {
                "application/x-www-form-urlencoded"
            };
            request = request.header(CONTENT_TYPE, kind).body(body);
        }
        let response = request.send().await?;
        Ok((response.status().as_u16(), response.bytes().await?))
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
        match self.call(method, node, &target, request.body.into()).await {
            Ok((200, body)) => endpoint.decode(&body).ok(),
            _ => None,
        }
    }

    /// Sends a GET request. Returns the JSON body if the status is 200.
    pub(crate) async fn get(&self, node: &str, target: &str) -> Option<Value> {
        let (status, body) = self
            .call(Method::GET, node, target, Bytes::new())
            .await
            .ok()?;
        if status == 200 {
            serde_json::from_slice(&body).ok()
        } else {
            None
        }
    }
}
