//! The push stream for processes with thousands of subscribers.
//!
//! The usual stream (`roster_net::nacos`) has tonic inflate each push, and scans all its JSON for
//! the request id. With thousands of subscribers that takes seconds, and the server's detection
//! requests wait behind the pushes. This stream reads the gRPC frames itself, so that a push of a
//! known list costs little more than a copy. It works only with Roster's order of JSON fields.

use std::{convert::Infallible, io, sync::Arc};

use anyhow::{Context, Result, ensure};
use bytes::{BufMut, Bytes};
use futures_util::{StreamExt, TryStreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::{Request, body::Frame};
use prost::Message;
use roster_net::nacos::{NacosChannel, NacosClientError, ServerRequest};
use roster_wire::{
    envelope::{PREFIX_BYTES, open, payload},
    proto::Payload,
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    sync::mpsc,
    task::JoinHandle,
    time::{Instant, sleep},
};
use tokio_util::io::StreamReader;
use tonic::body::Body;
use tower::ServiceExt;

use super::{AGENT, CallCounters, REGISTRATION_POLL, SharedInflater, chain};

/// How many acknowledgements may wait to be sent.
const ACKS_WAITING: usize = 64;
/// The requests that a client without configs must acknowledge.
const ACKNOWLEDGED: [&str; 3] = [
    "NotifySubscriberRequest",
    "ClientDetectionRequest",
    "ConnectResetRequest",
];

/// An open stream. Dropping it ends the stream.
pub(super) struct FleetStream(JoinHandle<()>);

impl FleetStream {
    /// Does the Nacos handshake, and returns when the server accepts calls. A task then
    /// acknowledges the server's requests and passes them to `on_request`. If the stream ends,
    /// `tally` counts an error.
    pub(super) async fn open(
        channel: &NacosChannel,
        inflater: Arc<SharedInflater>,
        tally: Arc<CallCounters>,
        on_request: impl Fn(ServerRequest) + Send + 'static,
    ) -> Result<Self, NacosClientError> {
        let call = |kind| channel.call(kind, json!({"module": "internal"}), None);
        call("ServerCheckRequest").await?;

        let stream_channel = channel.clone();
        let stream = Self(tokio::spawn(async move {
            let Err(error) = serve(stream_channel, &inflater, on_request).await;
            tally.error(&chain(error));
        }));

        // The server rejects health checks until it has read the `ConnectionSetupRequest`.
        let deadline = Instant::now() + channel.timeout;
        loop {
            match call("HealthCheckRequest").await {
                Err(NacosClientError::Rejected { .. }) if Instant::now() < deadline => {
                    sleep(REGISTRATION_POLL).await;
                }
                result => return result.map(|_| stream),
            }
        }
    }

    pub(super) fn is_open(&self) -> bool {
        !self.0.is_finished()
    }
}

impl Drop for FleetStream {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Opens the stream, and answers the server's requests. Returns the reason why the stream ended.
async fn serve(
    channel: NacosChannel,
    inflater: &SharedInflater,
    on_request: impl Fn(ServerRequest),
) -> Result<Infallible> {
    let setup = json!({
        "headers": {},
        "clientVersion": AGENT,
        "labels": {"source": "sdk", "module": "naming"},
        "module": "internal",
    });
    let (sender, outgoing) = mpsc::channel(ACKS_WAITING);
    sender
        .send(encode("ConnectionSetupRequest", &setup))
        .await?;
    let mut incoming = start_call(&channel, outgoing).await?;

    loop {
        let message = read_message(&mut incoming, inflater, channel.max_message_bytes).await;
        let message = message.context("the push stream has ended")?;
        let arrived = Instant::now();
        let size = message.len();
        let (kind, body) = open(Payload::decode(message)?);
        let Some(kind) = ACKNOWLEDGED.into_iter().find(|known| *known == kind) else {
            continue;
        };

        let id = request_id(&body).with_context(|| format!("{kind} without requestId"))?;
        let ack = json!({"resultCode": 200, "errorCode": 0, "success": true, "requestId": id});
        let ack = encode(&kind.replace("Request", "Response"), &ack);
        sender.send(ack).await?;

        on_request(ServerRequest {
            arrived,
            kind,
            body,
            size,
        });
    }
}

/// Starts the gRPC call that sends `outgoing`, and returns the body of its response.
async fn start_call(
    channel: &NacosChannel,
    mut outgoing: mpsc::Receiver<Bytes>,
) -> Result<impl AsyncRead + Unpin + use<>> {
    let frames = stream::poll_fn(move |context| outgoing.poll_recv(context))
        .map(|message| Ok::<_, Infallible>(Frame::data(message)));
    let mut request = Request::post("/BiRequestStream/requestBiStream")
        .header("content-type", "application/grpc")
        .header("te", "trailers");
    if channel.accepts_gzip {
        request = request.header("grpc-accept-encoding", "gzip");
    }
    let request = request.body(Body::new(StreamBody::new(frames)))?;

    let response = channel.channel.clone().oneshot(request).await?;
    let data = response.into_body().into_data_stream();
    Ok(StreamReader::new(data.map_err(io::Error::other)))
}

/// Reads the next gRPC message, and decompresses it if needed.
async fn read_message(
    incoming: &mut (impl AsyncRead + Unpin),
    inflater: &SharedInflater,
    max_bytes: usize,
) -> Result<Bytes> {
    let is_compressed = incoming.read_u8().await? == 1;
    let length = incoming.read_u32().await? as usize;
    ensure!(
        length <= max_bytes,
        "a message of {length} bytes is too long"
    );

    let mut message = vec![0; length];
    incoming.read_exact(&mut message).await?;
    if is_compressed {
        message = inflater.inflate(&message)?;
    }
    Ok(message.into())
}

/// Encodes an uncompressed gRPC message.
fn encode(kind: &str, body: &Value) -> Bytes {
    let message = payload(kind, body.to_string()).encode_to_vec();
    let mut framed = Vec::with_capacity(PREFIX_BYTES + message.len());
    framed.put_u8(0);
    framed.put_u32(message.len() as u32);
    framed.put_slice(&message);
    framed.into()
}

/// Finds the `requestId` without reading the list, which Roster writes after it.
fn request_id(json: &[u8]) -> Option<&str> {
    const KEY: &[u8] = br#""requestId":""#;
    let start = json.windows(KEY.len()).position(|window| window == KEY)? + KEY.len();
    let id = json[start..].split(|byte| *byte == b'"').next()?;
    str::from_utf8(id).ok()
}
