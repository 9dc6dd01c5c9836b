//! A gRPC client that can use the name of any SDK, and never reconnects.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use parking_lot::Mutex;
use roster_net::{
    grpc::request_client::RequestClient,
    nacos::{HandshakeOptions, NacosChannel, NacosClientError, PushStream, ServerRequest},
};
use roster_wire::envelope;
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tonic::{
    Status,
    transport::{Channel, Endpoint},
};

use crate::{DEADLINE, POLL_PAUSE, Ports, shown};

/// One connection. It ends when dropped.
pub struct FakeSdk {
    calls: RequestClient<Channel>,
    pushed: Arc<Mutex<Vec<Ports>>>,
    redirected: Arc<AtomicBool>,
    token: Option<String>,
    _stream: PushStream,
}

impl FakeSdk {
    /// Connects to the node with this main port. `agent` is the name and version of an SDK.
    pub async fn connect(main_port: u16, agent: &str) -> Result<Self, NacosClientError> {
        let endpoint = Endpoint::from_shared(format!("http://127.0.0.1:{}", main_port + 1_000));
        let endpoint = endpoint
            .expect("an address")
            .connect_timeout(DEADLINE)
            .timeout(DEADLINE);
        let channel = endpoint
            .connect()
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;
        let calls = RequestClient::new(channel.clone());

        let pushed = Arc::new(Mutex::new(Vec::new()));
        let redirected = Arc::new(AtomicBool::new(false));
        let on_request = {
            let pushed = Arc::clone(&pushed);
            let redirected = Arc::clone(&redirected);
            move |request: ServerRequest| match request.kind {
                "NotifySubscriberRequest" => {
                    pushed
                        .lock()
                        .push(shown(&serde_json::from_slice(&request.body).expect("JSON")));
                }
                "ConnectResetRequest" => redirected.store(true, Relaxed),
                _ => {}
            }
        };

        let options = HandshakeOptions {
            client_version: agent.to_owned(),
            token: None,
            poll_interval: POLL_PAUSE,
        };
        let channel = NacosChannel {
            channel,
            timeout: DEADLINE,
            max_message_bytes: usize::MAX,
            accepts_gzip: true,
        };

        // A node that rejects a client ends its stream. The handshake would wait for its timeout.
        let (end, ended) = oneshot::channel();
        let on_end = move |error| drop(end.send(error));
        let stream = tokio::select! {
            biased;
            stream = channel.handshake(options, Box::new(on_request), Box::new(on_end)) => stream?,
            Ok(error) = ended => return Err(error),
        };

        Ok(Self {
            calls,
            pushed,
            redirected,
            token: None,
            _stream: stream,
        })
    }

    /// Sends this token with each request.
    pub fn with_token(mut self, token: String) -> Self {
        self.token = Some(token);
        self
    }

    /// Sends a request of the type `kind`, and returns the body of the response.
    pub async fn call(&self, kind: &str, body: Value) -> Result<Value, Status> {
        let mut request = envelope::payload(kind, body.to_string());
        if let Some(token) = &self.token {
            let headers = &mut request.metadata.as_mut().expect("metadata").headers;
            headers.insert("accessToken".into(), token.clone());
        }
        let answer = self.calls.clone().request(request).await?;
        Ok(serde_json::from_slice(&envelope::open(answer.into_inner()).1).expect("JSON"))
    }

    /// Sends a request about a service, which must succeed.
    async fn ask(&self, kind: &str, service: &str, mut body: Value) -> Value {
        for (name, value) in [
            ("namespace", ""),
            ("groupName", "DEFAULT_GROUP"),
            ("serviceName", service),
        ] {
            body[name] = value.into();
        }
        let answer = self.call(kind, body).await.expect("answered");
        assert_eq!(answer["resultCode"], 200, "{answer}");
        answer
    }

    /// Registers an ephemeral instance at 10.0.0.1, which must succeed.
    pub async fn register(&self, service: &str, port: u16) {
        self.change_instance("registerInstance", service, port)
            .await;
    }

    /// Deregisters such an instance, which must succeed.
    pub async fn deregister(&self, service: &str, port: u16) {
        self.change_instance("deregisterInstance", service, port)
            .await;
    }

    async fn change_instance(&self, change: &str, service: &str, port: u16) {
        let instance = json!({"ip": "10.0.0.1", "port": port, "weight": 1.0,
            "healthy": true, "enabled": true,
            "ephemeral": true, "clusterName": "DEFAULT", "serviceName": service, "metadata": {}});
        let body = json!({"type": change, "instance": instance});
        self.ask("InstanceRequest", service, body).await;
    }

    /// Cancels the stream, as an SDK does before it closes a connection. The result keeps the
    /// transport open, so that the node sees the cancellation first.
    pub fn end_stream(self) -> RequestClient<Channel> {
        self.calls
    }

    /// Subscribes and returns the first list. [`FakeSdk::lists`] has the later ones.
    pub async fn subscribe(&self, service: &str) -> Ports {
        shown(
            &self
                .ask(
                    "SubscribeServiceRequest",
                    service,
                    json!({"clusters": "", "subscribe": true}),
                )
                .await,
        )
    }

    /// Whether the node pushed this client to connect to another node.
    pub fn is_redirected(&self) -> bool {
        self.redirected.load(Relaxed)
    }

    /// All pushed lists, the oldest first.
    pub fn lists(&self) -> Vec<Ports> {
        self.pushed.lock().clone()
    }
}
