//! The push stream of a client. It sends the set-up message, acknowledges the server's requests, and hands the pushes to the
//! workload.
//!
//! A push is acknowledged before the workload gets it, so a slow workload never looks like a slow client. A stream that ends
//! while its client still exists counts as an error.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use prost::Message;
use tokio::{sync::mpsc, time};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use super::{
    envelope::{MESSAGE_LIMIT, open, payload},
    message::{ListedService, PushBody, PushHead},
    tally::CallCounters,
};
use crate::proto::{Payload, bi_request_stream_client::BiRequestStreamClient};

/// How many acknowledgements may wait to be sent. They wait only if the server stops reading.
const ACKS_WAITING: usize = 64;
const ACK_DEADLINE: Duration = Duration::from_secs(5);
/// The requests of the server that tell of a change.
const PUSHES: [&str; 2] = ["NotifySubscriberRequest", "ConfigChangeNotifyRequest"];

/// Called for each push, on the task of the stream. Must not block.
pub type PushCallback = Arc<dyn Fn(ReceivedPush) + Send + Sync>;

/// A push that is not parsed yet. The workload decides when to parse it.
#[derive(Debug)]
pub struct ReceivedPush {
    pub arrived: Instant,
    /// The type of the request.
    pub kind: &'static str,
    pub(crate) body: Bytes,
}

impl ReceivedPush {
    pub fn view(&self) -> serde_json::Result<ListedService> {
        serde_json::from_slice::<PushBody>(&self.body).map(|body| body.service_info)
    }
}

/// For clients without subscriptions.
pub(crate) fn ignore_pushes() -> PushCallback {
    Arc::new(|_| {})
}

/// Reads the stream until it ends or the client aborts this task.
pub(crate) async fn listen(channel: Channel, tally: Arc<CallCounters>, on_push: PushCallback) {
    let (acks, outgoing) = mpsc::channel(ACKS_WAITING);
    let version = env!("CARGO_PKG_VERSION");
    // Without an ability table the server sends no optional requests.
    let setup = format!(
        r#"{{"headers":{{}},"clientVersion":"Roster-Bench:v{version}","labels":{{"source":"sdk","module":"naming"}},"module":"internal"}}"#
    );
    if acks.try_send(payload("ConnectionSetupRequest", setup)).is_err() {
        return;
    }
    let mut grpc = BiRequestStreamClient::new(channel).max_decoding_message_size(MESSAGE_LIMIT);
    // The Java server sends the response headers only with its first push, so this may wait for the whole life of the stream.
    // The health checks notice if the server is gone.
    let mut incoming = match grpc.request_bi_stream(ReceiverStream::new(outgoing)).await {
        Ok(response) => response.into_inner(),
        Err(status) => {
            return tally.error(&format!("the server refused the stream: {:?}: {}", status.code(), status.message()));
        }
    };
    loop {
        match incoming.message().await {
            Ok(Some(message)) => {
                if let Err(text) = receive(message, &acks, &tally, &on_push).await {
                    tally.error(&text);
                }
            }
            Ok(None) => return tally.error("the server ended the stream"),
            Err(status) => return tally.error(&format!("the stream broke: {:?}: {}", status.code(), status.message())),
        }
    }
}

async fn receive(
    message: Payload,
    acks: &mpsc::Sender<Payload>,
    tally: &CallCounters,
    on_push: &PushCallback,
) -> Result<(), String> {
    let arrived = Instant::now();
    let size = message.encoded_len();
    let (kind, body) = open(message);
    let answer = match kind.as_str() {
        "NotifySubscriberRequest" => "NotifySubscriberResponse",
        "ConfigChangeNotifyRequest" => "ConfigChangeNotifyResponse",
        "ClientDetectionRequest" => "ClientDetectionResponse",
        "ConnectResetRequest" => "ConnectResetResponse",
        _ => return Ok(()),
    };
    let head: PushHead = serde_json::from_slice(&body).map_err(|error| format!("cannot parse {kind}: {error}"))?;
    let id = head.request_id.ok_or_else(|| format!("{kind} without requestId"))?;
    let ack = serde_json::json!({ "resultCode": 200, "errorCode": 0, "success": true, "requestId": id }).to_string();
    match time::timeout(ACK_DEADLINE, acks.send(payload(answer, ack))).await {
        Ok(Ok(())) => {}
        Ok(Err(_)) => return Err(format!("{kind}: the stream closed before the acknowledgement was sent")),
        Err(_) => return Err(format!("{kind}: the server did not take the acknowledgement in {ACK_DEADLINE:?}")),
    }
    if let Some(kind) = PUSHES.into_iter().find(|push| *push == kind) {
        tally.push(size);
        on_push(ReceivedPush { arrived, kind, body });
    }
    Ok(())
}
