//! The HTTP requests of the scenario: logins, users, and questions to the nodes.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use reqwest::Method;
use roster_harness::client::ServerEndpoint;
use roster_model::{FIRST_ADMIN, GRPC_OFFSET, HostPort};
use roster_schema::{ClusterStatus, endpoints};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::PASSWORD;

/// The longest wait for any answer, and for the start of the cluster.
const TIMEOUT: Duration = Duration::from_secs(90);

/// The first admin of the temporary cluster.
#[derive(Clone)]
pub(super) struct AdminClient {
    http: reqwest::Client,
    pub(super) nodes: Arc<[String]>,
    token: String,
}

/// Repeats `step` with short pauses until it succeeds. Returns its last error if it still fails
/// after `TIMEOUT`.
pub(super) async fn retry<T>(step: impl AsyncFn() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        match step().await {
            Err(_) if began.elapsed() < TIMEOUT => sleep(Duration::from_millis(250)).await,
            result => return result,
        }
    }
}

impl AdminClient {
    /// Logs in as the first admin at each of these main addresses, and retries while the nodes
    /// start. Returns a client whose requests carry the admin's token.
    pub(super) async fn connect(nodes: Vec<String>) -> Result<Self> {
        let http = roster_net::http::plaintext_client_builder()
            .timeout(TIMEOUT)
            .build()?;
        let mut admin = Self {
            http,
            nodes: nodes.into(),
            token: String::new(),
        };
        for node in 0..admin.nodes.len() {
            admin.token = retry(async || admin.log_in(node, FIRST_ADMIN).await).await?;
        }
        Ok(admin)
    }

    /// Sends a request to a node as the admin. Returns the JSON of a successful response, or null
    /// if it is plain text.
    pub(super) async fn call(&self, node: usize, method: Method, path: &str) -> Result<Value> {
        let request = self
            .http
            .request(method, format!("http://{}{path}", self.nodes[node]))
            .header("accessToken", &self.token);
        Ok(
            serde_json::from_slice(&request.send().await?.error_for_status()?.bytes().await?)
                .unwrap_or_default(),
        )
    }

    /// The cluster as one node sees it.
    pub(super) async fn cluster(&self, node: usize) -> Result<ClusterStatus> {
        let endpoint = endpoints::GET_CLUSTER;
        let json = self.call(node, Method::GET, endpoint.path).await?;
        Ok(endpoint.decode(json.to_string().as_bytes())?)
    }

    /// Logs in as `user` with the password that all users share, and returns the token.
    pub(super) async fn log_in(&self, node: usize, user: &str) -> Result<String> {
        let answer = self
            .call(
                node,
                Method::POST,
                &format!("/nacos/v1/auth/login?username={user}&password={PASSWORD}"),
            )
            .await?;
        Ok(answer["accessToken"]
            .as_str()
            .context("the login has no token")?
            .to_owned())
    }

    /// Creates a user who may read and write the default namespace, and logs in. Returns the gRPC
    /// endpoint of each node, with that user's token.
    pub(super) async fn create_user(&self, user: &str) -> Result<Vec<ServerEndpoint>> {
        for path in [
            format!("users?username={user}&password={PASSWORD}"),
            format!("roles?role={user}&username={user}"),
            format!("permissions?role={user}&resource=public:*:*&action=rw"),
        ] {
            self.call(0, Method::POST, &format!("/nacos/v1/auth/{path}"))
                .await?;
        }
        let token = self.log_in(0, user).await?;

        let mut endpoints = Vec::new();
        for node in self.nodes.iter() {
            let HostPort { host, port } = node.parse()?;
            let uri = format!("http://{host}:{}", port + GRPC_OFFSET);
            let endpoint = ServerEndpoint::new(uri, TIMEOUT);
            endpoint.token.set(token.clone());
            endpoints.push(endpoint);
        }
        Ok(endpoints)
    }
}
