//! A gRPC connection to Nacos. It never reconnects: what it has registered and subscribed to ends with it.

use std::{convert::Infallible, time::Duration};

use bytes::Bytes;
use prost::Message;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, transport::Channel};

use crate::{
    bridge::{
        nacos::NacosServer,
        remote::{AGENT, BridgeError, RESPONSE_BYTES, ServerUrl, TIMEOUT, reaching},
        task::BEAT,
    },
    model::{GRPC_OFFSET, ServiceKey},
    proto::{bi_request_stream_client::BiRequestStreamClient, request_client::RequestClient},
    wire::envelope::{open, payload},
};

/// How many acknowledgements may wait to be sent. They wait only if the server stops reading.
const ACKS_WAITING: usize = 64;
const ACK_DEADLINE: Duration = Duration::from_secs(5);
/// The requests of the server that need an acknowledgement.
const ACKNOWLEDGED: [&str; 4] =
    ["NotifySubscriberRequest", "ConfigChangeNotifyRequest", "ClientDetectionRequest", "ConnectResetRequest"];

/// The members of a message that a bridge reads. Instances are not among them.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct MessageHead {
    request_id: Option<String>,
    result_code: i64,
    error_code: i64,
    message: Option<String>,
    connection_id: Option<String>,
    pub(super) content_type: Option<String>,
}

fn read_head(kind: &str, body: &[u8]) -> Result<MessageHead, BridgeError> {
    serde_json::from_slice(body).map_err(|error| BridgeError::Malformed(format!("{kind}: {error}")))
}

/// Sets up a connection, and acknowledges the requests of the server until the stream ends. `receive` gets each request with its
/// time of arrival, type, body and length in bytes.
pub(crate) async fn receive_pushes(
    channel: Channel,
    agent: &str,
    most_bytes: usize,
    receive: &(dyn Fn(Instant, &str, Bytes, usize) + Sync),
) -> Result<Infallible, BridgeError> {
    let (acks, outgoing) = mpsc::channel(ACKS_WAITING);
    let send = |kind: String, body: Value| {
        let sent = acks.send(payload(&kind, body.to_string()));
        reaching("the stream", ACK_DEADLINE, async { Ok(sent.await?) })
    };
    let broken = |status: Status| {
        BridgeError::Unreachable(format!("the stream broke: {:?}: {}", status.code(), status.message()))
    };
    // Without an ability table the server sends no optional requests.
    let (version, labels) =
        (format!("{agent}:v{}", env!("CARGO_PKG_VERSION")), json!({"source": "sdk", "module": "naming"}));
    send(
        "ConnectionSetupRequest".into(),
        json!({"headers": {}, "clientVersion": version, "labels": labels, "module": "internal"}),
    )
    .await?;
    let mut grpc = BiRequestStreamClient::new(channel).max_decoding_message_size(most_bytes);
    // Nacos sends the response headers only with its first push, so this may wait for ever. Health checks notice if it is gone.
    let mut incoming = grpc.request_bi_stream(ReceiverStream::new(outgoing)).await.map_err(broken)?.into_inner();
    while let Some(message) = incoming.message().await.map_err(broken)? {
        let (arrived, size, (kind, body)) = (Instant::now(), message.encoded_len(), open(message));
        if !ACKNOWLEDGED.contains(&kind.as_str()) {
            continue;
        }
        let id = read_head(&kind, &body)?.request_id;
        let id = id.ok_or_else(|| BridgeError::Malformed(format!("{kind} without requestId")))?;
        let ack = json!({"resultCode": 200, "errorCode": 0, "success": true, "requestId": id});
        send(kind.replace("Request", "Response"), ack).await?;
        receive(arrived, &kind, body, size);
    }
    Err(BridgeError::Unreachable("the server ended the stream".into()))
}

/// Gets the body of each push.
type PushReceiver = Box<dyn Fn(&[u8]) + Send + Sync>;

/// A connection that is set up, and the HTTP API of the same server.
pub(super) struct NacosConnection {
    pub(super) server: NacosServer,
    /// Its id in the lists of Nacos.
    pub(super) id: Option<String>,
    calls: RequestClient<Channel>,
    /// Why the stream has ended.
    end: watch::Receiver<String>,
    stream: JoinSet<()>,
}

impl NacosConnection {
    pub(super) async fn open(server: NacosServer, receive: PushReceiver) -> Result<Self, BridgeError> {
        let main = &server.remote.url;
        let url = ServerUrl { is_tls: server.grpc_tls, port: main.port.saturating_add(GRPC_OFFSET), ..main.clone() };
        let (channel, (ended, end)) = (server.remote.channel(&url).await?, watch::channel(String::new()));
        let calls = RequestClient::new(channel.clone()).max_decoding_message_size(RESPONSE_BYTES);
        let mut this = Self { server, id: None, calls, end, stream: JoinSet::new() };
        this.id = this.call("ServerCheckRequest", json!({"module": "internal"})).await?.connection_id;
        this.stream.spawn(async move {
            let Err(error) = receive_pushes(channel, AGENT, RESPONSE_BYTES, &|_, _, body, _| receive(&body)).await;
            ended.send_replace(error.to_string());
        });
        // Until the server has read the set-up, it refuses calls with 301.
        let deadline = Instant::now() + TIMEOUT;
        loop {
            match this.check().await {
                Err(BridgeError::Refused { code: 301, .. }) if Instant::now() < deadline => {
                    sleep(Duration::from_millis(20)).await;
                }
                checked => return checked.map(|()| this),
            }
        }
    }

    /// Sends a request. Fails unless it succeeds.
    pub(super) async fn call(&self, kind: &str, body: Value) -> Result<MessageHead, BridgeError> {
        let token = self.server.remote.token().await?;
        self.send(kind, body, token).await
    }

    async fn send(&self, kind: &str, mut body: Value, token: Option<String>) -> Result<MessageHead, BridgeError> {
        let remote = &self.server.remote;
        body["headers"] = json!({});
        let mut request = payload(kind, body.to_string());
        request.metadata.get_or_insert_default().headers.extend(token.map(|token| ("accessToken".to_owned(), token)));
        remote.pacer.wait(1).await;
        let call = async {
            self.calls.clone().request(request).await.map_err(|status| anyhow::anyhow!("{}", status.message()))
        };
        let response = reaching(&format!("gRPC of {}", remote.url.root()), TIMEOUT, call).await?;
        let head = read_head(kind, &open(response.into_inner()).1)?;
        match head.result_code {
            200 => Ok(head),
            _ => Err(remote.refusal(kind, head.error_code, head.message.as_deref().unwrap_or_default())),
        }
    }

    /// Sends a request about a service.
    pub(super) async fn call_for(&self, kind: &str, service: &ServiceKey, mut body: Value) -> Result<(), BridgeError> {
        let ServiceKey { namespace, group, name } = service;
        for (member, value) in
            [("namespace", &**namespace), ("groupName", group), ("serviceName", name), ("module", "naming")]
        {
            body[member] = value.into();
        }
        self.call(kind, body).await.map(drop)
    }

    /// Succeeds if the server still knows this connection. Then it has not restarted, and what it said before counts.
    pub(super) async fn check(&self) -> Result<(), BridgeError> {
        self.send("HealthCheckRequest", json!({"module": "internal"}), None).await.map(drop)
    }

    /// Checks the connection after a pause. Fails at once when its stream ends.
    pub(super) async fn beat(&self) -> Result<(), BridgeError> {
        let mut end = self.end.clone();
        tokio::select! {
            _ = end.changed() => Err(BridgeError::Unreachable(format!("{}: {}", self.server.remote.url.root(), *self.end.borrow()))),
            () = sleep(BEAT) => self.check().await,
        }
    }
}
