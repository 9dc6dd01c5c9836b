//! The client's side of the Nacos gRPC handshake, for bridges, the chaos runner, the load generator
//! and tests.
//!
//! 1. The client sends a `ServerCheckRequest`, and gets the id of its connection.
//! 2. The client opens the stream for pushes, and sends a `ConnectionSetupRequest` on it.
//! 3. The server does not acknowledge that request. So the client repeats a `HealthCheckRequest`
//!    until the server accepts it.

use std::{convert::Infallible, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use prost::Message;
use roster_wire::{
    envelope::{open, payload},
    proto::Payload,
};
use serde::Deserialize;
use serde_json::{Value, json};
use thiserror::Error;
use tokio::{
    sync::mpsc,
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, codec::CompressionEncoding, transport::Channel};

use crate::grpc::{bi_request_stream_client::BiRequestStreamClient, request_client::RequestClient};

/// How many acknowledgements may wait to be sent. They wait only if the server stops reading.
const ACKS_WAITING: usize = 64;
const ACK_DEADLINE: Duration = Duration::from_secs(5);
/// The requests of the server that need an acknowledgement.
const ACKNOWLEDGED: [&str; 4] = [
    "NotifySubscriberRequest",
    "ConfigChangeNotifyRequest",
    "ClientDetectionRequest",
    "ConnectResetRequest",
];
/// The `errorCode` of a server that has not read the `ConnectionSetupRequest` yet.
const UNREGISTERED: i64 = 301;

/// Why a call to a Nacos server failed, or why its stream ended.
#[derive(Debug, Error)]
pub enum NacosClientError {
    /// gRPC reported an error.
    #[error("{:?}: {}", .0.code(), .0.message())]
    Transport(#[from] Status),
    /// The server did not answer a call, or did not read the stream.
    #[error("the server does not answer within {0:?}")]
    Timeout(Duration),
    /// The response has another `resultCode` than 200.
    #[error("{request} was rejected with {code}: {message}")]
    Rejected {
        /// The type of the request.
        request: String,
        /// The `errorCode` of the response.
        code: i64,
        /// The server's explanation. It may be empty.
        message: String,
    },
    /// A message of the server is not what the protocol describes.
    #[error("cannot understand the server: {0}")]
    Malformed(String),
    /// The server closed the stream without an error.
    #[error("the server ended the stream")]
    StreamEnded,
}

/// The small fields of a server's message. Reading them skips the instances.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MessageHead {
    request_id: Option<String>,
    result_code: i64,
    error_code: i64,
    message: Option<String>,
    connection_id: Option<String>,
    /// The format of a config, such as `yaml`, in a `ConfigQueryResponse`.
    pub content_type: Option<String>,
    /// The MD5 of its content.
    pub md5: Option<String>,
    /// The content itself, as clients get it.
    pub content: Option<String>,
    /// Its data key, if clients decrypt it.
    pub encrypted_data_key: Option<String>,
}

impl MessageHead {
    /// Parses the common fields of a JSON message. `kind` names the message in the error.
    fn read(kind: &str, body: &[u8]) -> Result<Self, NacosClientError> {
        serde_json::from_slice(body)
            .map_err(|error| NacosClientError::Malformed(format!("{kind}: {error}")))
    }
}

/// A request that the server sent on the stream. It is acknowledged already.
pub struct ServerRequest {
    /// When it arrived.
    pub arrived: Instant,
    /// Its type, such as `NotifySubscriberRequest`.
    pub kind: &'static str,
    /// Its JSON.
    pub body: Bytes,
    /// The length of the whole protobuf message, in bytes.
    pub size: usize,
}

/// Receives each request that the server sends on the stream.
pub type RequestCallback = Box<dyn Fn(ServerRequest) + Send + Sync>;

/// Receives the reason why the stream has ended.
pub type StreamEndCallback = Box<dyn FnOnce(NacosClientError) + Send>;

/// One HTTP/2 connection to a Nacos server, with the limits of its client.
#[derive(Clone)]
pub struct NacosChannel {
    /// The open connection.
    pub channel: Channel,
    /// The longest wait for a response, and for the server to read the `ConnectionSetupRequest`.
    pub timeout: Duration,
    /// The longest message that the client accepts, in bytes.
    pub max_message_bytes: usize,
    /// Whether its calls announce that it can decode gzip, as those of the Java and Python SDKs do.
    pub accepts_gzip: bool,
}

/// The parameters of a handshake.
pub struct HandshakeOptions {
    /// The name and version of the client, such as `Nacos-Java-Client:v2.5.1`.
    pub client_version: String,
    /// The access token, if the client has logged in.
    pub token: Option<String>,
    /// The pause between two health checks while the server has not read the
    /// `ConnectionSetupRequest`.
    pub poll_interval: Duration,
}

/// The stream of a connection that is set up. Dropping it ends the stream, and the server removes
/// the client's instances.
pub struct PushStream {
    /// The id that the server gave the connection.
    pub connection_id: Option<String>,
    reader: JoinHandle<()>,
}

impl PushStream {
    /// Whether the stream is still open. If the network is cut, this stays true until a call fails.
    pub fn is_open(&self) -> bool {
        !self.reader.is_finished()
    }
}

impl Drop for PushStream {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

impl NacosChannel {
    /// Sets up the connection, and returns when the server accepts calls on it.
    ///
    /// From then on a task acknowledges the server's requests and passes them to `on_request`,
    /// which must not block. If the stream ends before the [`PushStream`] is dropped, `on_end` gets
    /// the reason.
    pub fn handshake(
        &self,
        options: HandshakeOptions,
        on_request: RequestCallback,
        on_end: StreamEndCallback,
    ) -> BoxFuture<'_, Result<PushStream, NacosClientError>> {
        Box::pin(self.set_up(options, on_request, on_end))
    }

    /// The steps of [`Self::handshake`]: the server check, the stream, and the first health check.
    async fn set_up(
        &self,
        options: HandshakeOptions,
        on_request: RequestCallback,
        on_end: StreamEndCallback,
    ) -> Result<PushStream, NacosClientError> {
        let checked = self
            .call(
                "ServerCheckRequest",
                json!({"module": "internal"}),
                options.token,
            )
            .await?;

        let client = self.clone();
        let reader = tokio::spawn(async move {
            // This sends the `ConnectionSetupRequest`, and then reads. It ends only with an error.
            let Err(error) = client
                .read_stream(&options.client_version, &on_request)
                .await;
            on_end(error);
        });
        let stream = PushStream {
            connection_id: checked.connection_id,
            reader,
        };

        // The server does not answer the `ConnectionSetupRequest`, but it rejects health checks
        // until that request has arrived.
        let deadline = Instant::now() + self.timeout;
        loop {
            match self
                .call("HealthCheckRequest", json!({"module": "internal"}), None)
                .await
            {
                Err(NacosClientError::Rejected {
                    code: UNREGISTERED, ..
                }) if Instant::now() < deadline => {
                    sleep(options.poll_interval).await;
                }
                result => return result.map(|_| stream),
            }
        }
    }

    /// Sends a request of the type `kind`, whose `body` is a JSON object. Fails unless the response
    /// reports success.
    pub async fn call(
        &self,
        kind: &str,
        mut body: Value,
        token: Option<String>,
    ) -> Result<MessageHead, NacosClientError> {
        body["headers"] = json!({});
        let (_, body) = self.send(kind, body.to_string().into(), token).await?;
        let head = MessageHead::read(kind, &body)?;
        match head.result_code {
            200 => Ok(head),
            _ => Err(NacosClientError::Rejected {
                request: kind.to_owned(),
                code: head.error_code,
                message: head.message.unwrap_or_default(),
            }),
        }
    }

    /// Sends a request of the type `kind`. Returns the type and the unparsed JSON of the response,
    /// so an error response of Nacos is `Ok` too. Fails for a gRPC error or a timeout.
    pub async fn send(
        &self,
        kind: &str,
        body: Bytes,
        token: Option<String>,
    ) -> Result<(String, Bytes), NacosClientError> {
        let mut request = payload(kind, body);
        if let Some(token) = token {
            request
                .metadata
                .get_or_insert_default()
                .headers
                .insert("accessToken".to_owned(), token);
        }

        let response = timeout(self.timeout, self.unary(request)).await;
        let response = response.map_err(|_| NacosClientError::Timeout(self.timeout))??;
        Ok(open(response))
    }

    /// Makes one gRPC call. The box keeps tonic's client code out of the callers' crates.
    fn unary(&self, request: Payload) -> BoxFuture<'static, Result<Payload, Status>> {
        let mut grpc = RequestClient::new(self.channel.clone())
            .max_decoding_message_size(self.max_message_bytes);
        if self.accepts_gzip {
            grpc = grpc.accept_compressed(CompressionEncoding::Gzip);
        }
        Box::pin(async move { Ok(grpc.request(request).await?.into_inner()) })
    }

    /// Opens the stream for pushes and sends the set-up on it. Then acknowledges each known request
    /// of the server and passes it to `on_request`. Returns only with the reason why the stream
    /// ended.
    async fn read_stream(
        self,
        client_version: &str,
        on_request: &(dyn Fn(ServerRequest) + Sync),
    ) -> Result<Infallible, NacosClientError> {
        // Without an ability table the server sends no optional requests.
        let setup = json!({
            "headers": {},
            "clientVersion": client_version,
            "labels": {"source": "sdk", "module": "naming"},
            "module": "internal",
        });
        let (sender, outgoing) = mpsc::channel(ACKS_WAITING);
        send_on_stream(&sender, "ConnectionSetupRequest", &setup).await?;

        let mut grpc = BiRequestStreamClient::new(self.channel)
            .max_decoding_message_size(self.max_message_bytes);
        if self.accepts_gzip {
            grpc = grpc.accept_compressed(CompressionEncoding::Gzip);
        }
        // Nacos sends the response headers only with its first push, so this may wait for ever.
        // Health checks notice if it is gone.
        let mut incoming = grpc
            .request_bi_stream(ReceiverStream::new(outgoing))
            .await?
            .into_inner();

        while let Some(message) = incoming.message().await? {
            let arrived = Instant::now();
            let size = message.encoded_len();
            let (kind, body) = open(message);
            let Some(kind) = ACKNOWLEDGED.into_iter().find(|known| *known == kind) else {
                continue;
            };

            let id = MessageHead::read(kind, &body)?.request_id;
            let id =
                id.ok_or_else(|| NacosClientError::Malformed(format!("{kind} without requestId")))?;
            let ack = json!({"resultCode": 200, "errorCode": 0, "success": true, "requestId": id});
            send_on_stream(&sender, &kind.replace("Request", "Response"), &ack).await?;

            on_request(ServerRequest {
                arrived,
                kind,
                body,
                size,
            });
        }
        Err(NacosClientError::StreamEnded)
    }
}

/// Queues a message for the stream. Fails if the stream has ended, or the server does not read it.
async fn send_on_stream(
    sender: &mpsc::Sender<Payload>,
    kind: &str,
    body: &Value,
) -> Result<(), NacosClientError> {
    match timeout(ACK_DEADLINE, sender.send(payload(kind, body.to_string()))).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) => Err(NacosClientError::StreamEnded),
        Err(_) => Err(NacosClientError::Timeout(ACK_DEADLINE)),
    }
}
