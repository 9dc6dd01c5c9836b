//! A gRPC client that can use the name of any SDK, and never reconnects.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use parking_lot::Mutex;
use roster::{
    proto::{Payload, bi_request_stream_client::BiRequestStreamClient, request_client::RequestClient},
    wire::envelope,
};
use serde_json::{Value, json};
use tokio::{sync::mpsc, task::JoinHandle};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    Status,
    transport::{Channel, Endpoint},
};

use super::{DEADLINE, Ports, eventually, shown};

/// Acks that may wait to be sent.
const QUEUE: usize = 256;

fn open(payload: Payload) -> (String, Value) {
    let (kind, body) = envelope::open(payload);
    (kind, serde_json::from_slice(&body).unwrap_or(Value::Null))
}

/// One connection. It ends when dropped.
pub struct RawClient {
    calls: RequestClient<Channel>,
    pushed: Arc<Mutex<Vec<Ports>>>,
    redirected: Arc<AtomicBool>,
    stream: JoinHandle<()>,
}

impl Drop for RawClient {
    fn drop(&mut self) {
        self.stream.abort();
    }
}

impl RawClient {
    /// Connects to the node with this main port. `agent` is the name and version of an SDK.
    pub async fn connect(main_port: u16, agent: &str) -> Result<Self, Status> {
        let endpoint = Endpoint::from_shared(format!("http://127.0.0.1:{}", main_port + 1_000));
        let endpoint = endpoint.expect("an address").connect_timeout(DEADLINE).timeout(DEADLINE);
        let channel = endpoint.connect().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let (pushed, redirected) = (Arc::default(), Arc::default());
        let setup = json!({"clientVersion": agent, "labels": {"source": "sdk", "module": "naming"}});
        let stream = tokio::spawn(listen(
            channel.clone(),
            envelope::payload("ConnectionSetupRequest", setup.to_string()),
            Arc::clone(&pushed),
            Arc::clone(&redirected),
        ));
        let raw = Self { calls: RequestClient::new(channel), pushed, redirected, stream };
        raw.call("ServerCheckRequest", json!({})).await?;
        let is_set_up =
            async || raw.call("HealthCheckRequest", json!({})).await.is_ok_and(|it| it["resultCode"] == 200);
        eventually("the connection is set up", is_set_up).await;
        Ok(raw)
    }

    pub async fn call(&self, kind: &str, body: Value) -> Result<Value, Status> {
        let answer = self.calls.clone().request(envelope::payload(kind, body.to_string())).await?;
        Ok(open(answer.into_inner()).1)
    }

    /// Sends a request about a service, which must succeed.
    async fn ask(&self, kind: &str, service: &str, mut body: Value) -> Value {
        for (name, value) in [("namespace", ""), ("groupName", "DEFAULT_GROUP"), ("serviceName", service)] {
            body[name] = value.into();
        }
        let answer = self.call(kind, body).await.expect("answered");
        assert_eq!(answer["resultCode"], 200, "{answer}");
        answer
    }

    pub async fn register(&self, service: &str, port: u16) {
        let instance = json!({"ip": "10.0.0.1", "port": port, "weight": 1.0, "healthy": true, "enabled": true,
            "ephemeral": true, "clusterName": "DEFAULT", "serviceName": service, "metadata": {}});
        self.ask("InstanceRequest", service, json!({"type": "registerInstance", "instance": instance})).await;
    }

    /// Subscribes and returns the first list. [`RawClient::lists`] has the later ones.
    pub async fn subscribe(&self, service: &str) -> Ports {
        shown(&self.ask("SubscribeServiceRequest", service, json!({"clusters": "", "subscribe": true})).await)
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

async fn listen(channel: Channel, setup: Payload, pushed: Arc<Mutex<Vec<Ports>>>, redirected: Arc<AtomicBool>) {
    let (acks, outgoing) = mpsc::channel(QUEUE);
    acks.send(setup).await.expect("room");
    let Ok(stream) = BiRequestStreamClient::new(channel).request_bi_stream(ReceiverStream::new(outgoing)).await else {
        return;
    };
    let mut stream = stream.into_inner();
    while let Ok(Some(message)) = stream.message().await {
        let (kind, body) = open(message);
        if kind == "NotifySubscriberRequest" {
            pushed.lock().push(shown(&body));
        }
        if kind == "ConnectResetRequest" {
            redirected.store(true, Relaxed);
        }
        if body["requestId"].is_string() {
            let ack = json!({"resultCode": 200, "errorCode": 0, "success": true, "requestId": body["requestId"]});
            // This fails if the stream has ended.
            let _ = acks.send(envelope::payload(&kind.replace("Request", "Response"), ack.to_string())).await;
        }
    }
}
