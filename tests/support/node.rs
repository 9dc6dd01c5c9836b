//! A node as its clients see it.

use std::time::Duration;

use serde_json::Value;

use crate::{Ports, call_within, eventually, metric, shown};

/// The ports of a running node, and requests to them.
///
/// A test starts a `NodeProcess` (`tests/cluster/support`) or an `EmbeddedNode`
/// (`tests/server/support`), and both dereference to this type. They are not in this crate, because
/// they need the root package, which the fuzz targets should not have to build.
pub struct Node {
    /// The main address.
    pub address: String,
    http_port: u16,
    grpc_port: u16,
    request_timeout: Duration,
}

impl Node {
    /// The node that listens on these ports of the loopback address.
    pub fn at(http_port: u16, grpc_port: u16, request_timeout: Duration) -> Self {
        Self {
            address: format!("127.0.0.1:{http_port}"),
            http_port,
            grpc_port,
            request_timeout,
        }
    }

    /// The main port.
    pub fn http_port(&self) -> u16 {
        self.http_port
    }

    /// The port for gRPC clients.
    pub fn grpc_port(&self) -> u16 {
        self.grpc_port
    }

    /// Sends a request that must be answered. Returns the status and the body.
    pub async fn http(&self, method: &str, target: &str) -> (u16, String) {
        self.http_with(method, target, "").await
    }

    /// Like [`Self::http`], with a form or a JSON object as the body.
    pub async fn http_with(&self, method: &str, target: &str, body: &str) -> (u16, String) {
        call_within(self.request_timeout, &self.address, method, target, body)
            .await
            .expect("answered")
    }

    /// Like [`Self::http`], at another port.
    pub async fn http_at(&self, port: u16, method: &str, target: &str) -> (u16, String) {
        let address = format!("127.0.0.1:{port}");
        call_within(self.request_timeout, &address, method, target, "")
            .await
            .expect("answered")
    }

    /// Sends a request that must succeed. Returns the body.
    pub async fn ok(&self, method: &str, target: &str) -> String {
        self.ok_with(method, target, "").await
    }

    /// Like [`Self::ok`], with a form or a JSON object as the body.
    pub async fn ok_with(&self, method: &str, target: &str, body: &str) -> String {
        let (status, body) = self.http_with(method, target, body).await;
        assert_eq!(status, 200, "{method} {target} at {}: {body}", self.address);
        body
    }

    /// The JSON of a GET request that must succeed.
    pub async fn get(&self, target: &str) -> Value {
        let body = self.ok("GET", target).await;
        serde_json::from_str(&body).unwrap_or_else(|error| panic!("{error}: {body}"))
    }

    /// The JSON of a GET request, or null for another format. `None` if the request fails.
    pub async fn try_get(&self, target: &str) -> Option<Value> {
        let response = call_within(self.request_timeout, &self.address, "GET", target, "").await;
        let (status, body) = response.ok()?;
        (status == 200).then(|| serde_json::from_str(&body).unwrap_or(Value::Null))
    }

    /// The page of the metrics.
    pub async fn metrics(&self) -> String {
        self.http("GET", "/metrics").await.1
    }

    /// The number of connected gRPC clients.
    pub async fn connections(&self) -> usize {
        metric(&self.metrics().await, "roster_connections", "") as usize
    }

    /// The cluster status as this node sees it.
    pub async fn cluster(&self) -> Option<Value> {
        self.try_get("/roster/v1/cluster").await
    }

    /// Whether the readiness probe succeeds.
    pub async fn is_ready(&self) -> bool {
        self.try_get("/nacos/v3/admin/core/state/readiness")
            .await
            .is_some()
    }

    /// Waits until the readiness probe succeeds.
    pub async fn wait_until_ready(&self) {
        eventually(&format!("{} is ready", self.address), async || {
            self.is_ready().await
        })
        .await;
    }

    /// Registers, changes or deregisters an instance with the v1 API.
    pub async fn instance(&self, method: &str, service: &str, port: u16, more: &str) {
        let path =
            format!("/nacos/v1/ns/instance?serviceName={service}&ip=10.0.0.1&port={port}{more}");
        assert_eq!(self.ok(method, &path).await, "ok", "{method} {path}");
    }

    /// All instances of a service, sorted by address. `None` if the node does not answer.
    pub async fn instances(&self, service: &str) -> Option<Value> {
        let mut view = self
            .try_get(&format!("/roster/v1/instances?service={service}"))
            .await?;
        let instances = view["instances"].as_array_mut()?;
        instances.sort_by_key(|instance| (instance["ip"].to_string(), instance["port"].as_u64()));
        Some(Value::Array(std::mem::take(instances)))
    }

    /// The ports of the instances of a service. `None` if the node does not answer.
    pub async fn ports(&self, service: &str) -> Option<Ports> {
        Some(shown(&self.instances(service).await?))
    }
}
