//! An HTTP client whose calls have a timeout.

use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::{Method, Request};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use serde_json::Value;

use crate::runtime::tls;

/// Longer than a node waits for a majority. With a shorter timeout, the outcome of most writes would be unknown.
const DEADLINE: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(crate) struct HttpClient(Client<HttpsConnector<HttpConnector>, Full<Bytes>>);

impl HttpClient {
    pub(crate) fn new() -> Result<Self> {
        // No TLS is needed. But the commands use this type of client, so it is compiled only once.
        let connector = HttpsConnectorBuilder::new().with_tls_config(tls::client(tls::RootCertStore::empty(), None)?);
        let connector = connector.https_or_http().enable_http1().build();
        Ok(Self(Client::builder(TokioExecutor::new()).pool_idle_timeout(Duration::from_secs(5)).build(connector)))
    }

    /// Sends a request and returns the status and the body. The body of the request is a form or a JSON object.
    pub(crate) async fn call(&self, method: Method, node: &str, target: &str, body: Bytes) -> Result<(u16, Bytes)> {
        let mut request = Request::builder().method(method).uri(format!("http://{node}{target}"));
        if !body.is_empty() {
            let kind = if body.starts_with(b"{") { "application/json" } else { "application/x-www-form-urlencoded" };
            request = request.header(hyper::header::CONTENT_TYPE, kind);
        }
        let request = request.body(Full::new(body))?;
        let exchange = async {
            let answer = self.0.request(request).await?;
            let status = answer.status().as_u16();
            anyhow::Ok((status, answer.into_body().collect().await?.to_bytes()))
        };
        tokio::time::timeout(DEADLINE, exchange).await.with_context(|| format!("{node} did not answer"))?
    }

    /// Sends a GET request. Returns the JSON body if the status is 200.
    pub(crate) async fn get(&self, node: &str, target: &str) -> Option<Value> {
        let (status, body) = self.call(Method::GET, node, target, Bytes::new()).await.ok()?;
        if status == 200 { serde_json::from_slice(&body).ok() } else { None }
    }
}
