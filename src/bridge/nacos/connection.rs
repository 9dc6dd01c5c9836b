//! A gRPC connection to Nacos. It never reconnects: what it has registered and subscribed to ends
//! with it.

use std::time::Duration;

use roster_model::{GRPC_OFFSET, ServiceKey};
use roster_net::nacos::{
    HandshakeOptions, MessageHead, NacosChannel, NacosClientError, PushStream,
};
use serde_json::{Value, json};
use tokio::{sync::watch, time::sleep};

use crate::{
    nacos::NacosServer,
    remote::{AGENT, BridgeError, RESPONSE_BYTES, RemoteServer, ServerUrl, TIMEOUT},
    task::CHECK_INTERVAL,
};

/// The shortest pause between two health checks of a handshake.
const HANDSHAKE_POLL: Duration = Duration::from_millis(20);

/// Gets the body of each push.
type PushReceiver = Box<dyn Fn(&[u8]) + Send + Sync>;

/// A connection that is set up, and the HTTP API of the same server.
pub(super) struct NacosConnection {
    pub(super) server: NacosServer,
    channel: NacosChannel,
    /// Why the stream has ended.
    end: watch::Receiver<String>,
    pub(super) stream: PushStream,
}

impl NacosConnection {
    /// Connects to the gRPC port of the server and does the handshake of a client. `receive` gets
    /// each push.
    pub(super) async fn open(
        server: NacosServer,
        receive: PushReceiver,
    ) -> Result<Self, BridgeError> {
        let remote = &server.remote;
        let url = ServerUrl {
            is_tls: server.grpc_tls,
            port: remote.url.port.saturating_add(GRPC_OFFSET),
            ..remote.url.clone()
        };
        let channel = NacosChannel {
            channel: remote.channel(&url).await?,
            timeout: TIMEOUT,
            max_message_bytes: RESPONSE_BYTES,
            accepts_gzip: false,
        };

        let options = HandshakeOptions {
            client_version: format!("{AGENT}:v{}", env!("CARGO_PKG_VERSION")),
            token: remote.token().await?,
            poll_interval: remote.pacer.interval.max(HANDSHAKE_POLL),
        };
        // The handshake makes two requests at once: the server check and the first health check.
        remote.pacer.wait(2).await;

        let (end_sender, end) = watch::channel(String::new());
        let stream = channel
            .handshake(
                options,
                Box::new(move |request| receive(&request.body)),
                Box::new(move |error: NacosClientError| {
                    end_sender.send_replace(error.to_string());
                }),
            )
            .await
            .map_err(|error| bridge_error(remote, error))?;

        Ok(Self {
            server,
            channel,
            end,
            stream,
        })
    }

    /// Sends a rate-limited gRPC request of the type `kind`, after logging in if needed. An error
    /// response of Nacos becomes an `Err`.
    pub(super) async fn call(&self, kind: &str, body: Value) -> Result<MessageHead, BridgeError> {
        let token = self.server.remote.token().await?;
        self.send(kind, body, token).await
    }

    /// Sends a gRPC request of the type `kind` once the rate limit allows it. Uses `token` as it
    /// is, and never logs in.
    async fn send(
        &self,
        kind: &str,
        body: Value,
        token: Option<String>,
    ) -> Result<MessageHead, BridgeError> {
        let remote = &self.server.remote;
        remote.pacer.wait(1).await;
        self.channel
            .call(kind, body, token)
            .await
            .map_err(|error| bridge_error(remote, error))
    }

    /// Sends a gRPC request of the type `kind` about one service, after logging in if needed. Adds
    /// the names of `service` to `body`. Returns only whether Nacos has accepted the request.
    pub(super) async fn call_for_service(
        &self,
        kind: &str,
        service: &ServiceKey,
        mut body: Value,
    ) -> Result<(), BridgeError> {
        body["namespace"] = service.namespace.as_str().into();
        body["groupName"] = service.group.as_str().into();
        body["serviceName"] = service.name.as_str().into();
        body["module"] = "naming".into();
        self.call(kind, body).await.map(drop)
    }

    /// Sends a health check. Success proves that the server has not restarted since the handshake,
    /// so its earlier answers are not those of an empty, restarted Nacos.
    pub(super) async fn ensure_not_restarted(&self) -> Result<(), BridgeError> {
        self.send("HealthCheckRequest", json!({"module": "internal"}), None)
            .await
            .map(drop)
    }

    /// Waits one second and then sends a health check. Callers repeat this to notice a dead
    /// connection. Fails at once if the stream of pushes ends during the wait.
    pub(super) async fn beat(&self) -> Result<(), BridgeError> {
        let mut end = self.end.clone();
        tokio::select! {
            _ = end.changed() => {
                let server = self.server.remote.url.root();
                Err(BridgeError::Unreachable(format!("{server}: {}", *self.end.borrow())))
            }
            () = sleep(CHECK_INTERVAL) => self.ensure_not_restarted().await,
        }
    }
}

/// Converts an error of the gRPC client into an error for the operator.
fn bridge_error(remote: &RemoteServer, error: NacosClientError) -> BridgeError {
    match error {
        NacosClientError::Rejected {
            request,
            code,
            message,
        } => remote.rejection(&request, code, &message),
        NacosClientError::Malformed(what) => BridgeError::Malformed(what),
        error => BridgeError::Unreachable(format!(
            "cannot reach gRPC of {}: {error}",
            remote.url.root()
        )),
    }
}
