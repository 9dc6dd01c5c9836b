//! The bidirectional stream of a client.

use bytes::Bytes;
use roster_net::grpc::bi_request_stream_client::BiRequestStreamClient;
use roster_wire::proto::Payload;
use serde_json::{Value, json};
use tokio::{
    sync::{
        mpsc::{self, error::TrySendError},
        watch,
    },
    task::JoinSet,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Streaming};

use super::{raw::payload, transport::Transport};
use crate::DEADLINE;

/// A message that the node has sent on the stream.
#[derive(Clone, Debug)]
pub struct Message {
    /// Its type, such as `NotifySubscriberRequest`.
    pub kind: String,
    /// Its JSON.
    pub body: Value,
}

/// The received messages, and how the stream ended.
type Inbox = (Vec<Message>, Option<Code>);

/// An open stream. Dropping it cancels it.
pub struct BiStream {
    _reader: JoinSet<()>,
    send: Option<mpsc::Sender<Payload>>,
    inbox: watch::Receiver<Inbox>,
}

/// More messages than any test sends at a time.
const QUEUE: usize = 4_096;

fn put(send: &mpsc::Sender<Payload>, payload: Payload) {
    match send.try_send(payload) {
        // This fails if the connection has ended.
        Ok(()) | Err(TrySendError::Closed(_)) => {}
        Err(TrySendError::Full(_)) => panic!("the server reads nothing"),
    }
}

/// The ack that SDKs send for a message, if it needs one.
pub fn acknowledge(message: &Message) -> Option<Payload> {
    let id = message.body.get("requestId")?;
    let body =
        json!({"headers": {}, "resultCode": 200, "errorCode": 0, "requestId": id, "success": true});
    Some(payload(
        &message.kind.replace("Request", "Response"),
        body.to_string(),
    ))
}

impl BiStream {
    pub(super) async fn open(
        mut client: BiRequestStreamClient<Transport>,
        ack: impl Fn(&Message) -> Option<Payload> + Send + 'static,
    ) -> Self {
        let (send, outgoing) = mpsc::channel(QUEUE);
        let opening = client.request_bi_stream(ReceiverStream::new(outgoing));
        let opened = tokio::time::timeout(DEADLINE, opening)
            .await
            .expect("a stream opens in time");
        let incoming = opened.expect("a stream opens").into_inner();
        let (received, inbox) = watch::channel(Inbox::default());
        // A weak reference, so that dropping the client's half ends the stream.
        let acks = send.downgrade();
        let answer = move |message: &Message| {
            if let (Some(answer), Some(send)) = (ack(message), acks.upgrade()) {
                put(&send, answer);
            }
        };
        Self {
            _reader: JoinSet::from_iter([read(incoming, received, answer)]),
            send: Some(send),
            inbox,
        }
    }

    /// Sends a message of the type `kind`.
    pub fn send(&self, kind: &str, body: impl Into<String>) {
        self.send_payload(payload(kind, Bytes::from(body.into())));
    }

    /// Sends any message.
    pub fn send_payload(&self, payload: Payload) {
        let send = self.send.as_ref().expect("the client's half is open");
        put(send, payload);
    }

    /// Ends the client's half of the stream.
    pub fn half_close(&mut self) {
        self.send = None;
    }

    /// All received messages.
    pub fn received(&self) -> Vec<Message> {
        self.inbox.borrow().0.clone()
    }

    /// The number of received messages.
    pub fn count(&self) -> usize {
        self.inbox.borrow().0.len()
    }

    /// How the server ended the stream, if it did.
    pub fn end(&self) -> Option<Code> {
        self.inbox.borrow().1
    }

    /// Waits until `find` finds something in the received messages. `None` if the stream ends or
    /// after the deadline.
    pub async fn wait<T>(&self, mut find: impl FnMut(&[Message]) -> Option<T>) -> Option<T> {
        let (mut inbox, mut found) = (self.inbox.clone(), None);
        let waiting = inbox.wait_for(|(messages, end)| {
            found = find(messages);
            found.is_some() || end.is_some()
        });
        drop(tokio::time::timeout(DEADLINE, waiting).await);
        found
    }

    /// Waits for the end of the stream. `None` after the deadline.
    pub async fn wait_end(&self) -> Option<Code> {
        self.wait(|_| None::<()>).await;
        self.end()
    }
}

async fn read(
    mut incoming: Streaming<Payload>,
    inbox: watch::Sender<Inbox>,
    answer: impl Fn(&Message),
) {
    let end = loop {
        match incoming.message().await {
            Ok(Some(payload)) => {
                let message = message(payload);
                answer(&message);
                inbox.send_modify(|inbox| inbox.0.push(message));
            }
            Ok(None) => break Code::Ok,
            Err(status) => break status.code(),
        }
    };
    inbox.send_modify(|inbox| inbox.1 = Some(end));
}

fn message(payload: Payload) -> Message {
    let metadata = payload.metadata.expect("a push has metadata");
    let body = payload.body.expect("a push has a body");
    Message {
        kind: metadata.r#type,
        body: serde_json::from_slice(&body.value).expect("a push is JSON"),
    }
}
