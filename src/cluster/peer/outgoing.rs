//! The queue of messages to one member. Its length is bounded, in messages and in bytes.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use compact_str::CompactString;
use futures_util::Stream;
use prost::Message as _;
use roster_model::PublicationState;
use roster_wire::{
    peer::{Message, encode},
    proto::peer as proto,
};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::peer::{MESSAGE_BYTES, metrics::PeerMetrics};

/// The maximum number of messages in the queue. On a slow link, the heartbeats of several minutes
/// may wait behind one large batch.
const MAX_MESSAGES: usize = 1_024;
/// Approximate limit of the bytes in the queue. An empty queue takes a message of any size.
const MAX_BYTES: usize = 2 * MESSAGE_BYTES;

/// The end of the queue where messages are added.
pub(super) struct Queue {
    messages: mpsc::Sender<QueuedMessage>,
    bytes: Arc<AtomicUsize>,
    close_signal: CancellationToken,
}

/// The end of the queue that the gRPC stream reads. Encodes each message when it is sent.
pub(super) struct OutgoingStream {
    /// The main address of the member, for the log.
    peer: CompactString,
    metrics: PeerMetrics,
    messages: mpsc::Receiver<QueuedMessage>,
    bytes: Arc<AtomicUsize>,
    close_signal: CancellationToken,
}

struct QueuedMessage {
    message: Message,
    estimated_bytes: usize,
}

/// Why a message was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DropReason {
    /// The queue is full. The stream is closed, so that the receiver notices the loss.
    Full,
    /// The stream has ended.
    Ended,
}

/// Creates both ends of the bounded queue of messages to the member at `peer`: the end for adding
/// messages, and the stream that gRPC sends. Cancelling `close_signal` ends the stream. The queue
/// cancels `close_signal` itself when it is full.
pub(super) fn queue(
    peer: &str,
    metrics: PeerMetrics,
    close_signal: CancellationToken,
) -> (Queue, OutgoingStream) {
    let (sender, receiver) = mpsc::channel(MAX_MESSAGES);
    let bytes = Arc::<AtomicUsize>::default();
    (
        Queue {
            messages: sender,
            bytes: bytes.clone(),
            close_signal: close_signal.clone(),
        },
        OutgoingStream {
            peer: peer.into(),
            metrics,
            messages: receiver,
            bytes,
            close_signal,
        },
    )
}

impl Queue {
    /// Queues a message without waiting. If the queue is full, the stream is ended, so that the
    /// receiver notices the loss.
    pub(super) fn offer(&self, message: Message) -> Result<(), DropReason> {
        if self.close_signal.is_cancelled() {
            return Err(DropReason::Ended);
        }

        let offered = self.try_push(message);
        if offered.is_err() {
            self.close_signal.cancel();
        }
        offered
    }

    /// Adds a message, unless that would exceed a limit of the queue.
    fn try_push(&self, message: Message) -> Result<(), DropReason> {
        let estimated_bytes = estimate_bytes(&message);
        let waiting = self.bytes.fetch_add(estimated_bytes, Relaxed);
        if waiting > 0 && waiting + estimated_bytes > MAX_BYTES {
            return Err(DropReason::Full);
        }

        match self.messages.try_send(QueuedMessage {
            message,
            estimated_bytes,
        }) {
            Ok(()) => Ok(()),
            Err(mpsc::error::TrySendError::Full(_)) => Err(DropReason::Full),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(DropReason::Ended),
        }
    }
}

impl Stream for OutgoingStream {
    type Item = proto::Frame;

    /// Encodes the next queued message, and counts it in the metrics. A message above the size
    /// limit is logged and skipped. The stream ends once `close_signal` is cancelled, even if
    /// messages still wait.
    fn poll_next(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<proto::Frame>> {
        loop {
            // This check registers no waker, and needs none: the signal is cancelled when the queue
            // is full, and then the queued messages cause another poll.
            if self.close_signal.is_cancelled() {
                return Poll::Ready(None);
            }
            let next = ready!(self.messages.poll_recv(context));
            let Some(QueuedMessage {
                message,
                estimated_bytes,
            }) = next
            else {
                return Poll::Ready(None);
            };
            self.bytes.fetch_sub(estimated_bytes, Relaxed);

            let frame = encode(&message);
            let bytes = frame.encoded_len();
            if bytes <= MESSAGE_BYTES {
                // Logged only now, because a message in the queue may still be dropped.
                trace_message("sent", &self.peer, &message);
                self.metrics.sent.count(bytes);
                return Poll::Ready(Some(frame));
            }

            self.metrics.count_dropped("oversized");
            tracing::error!(
                bytes,
                "dropped a message to a member: it is longer than the limit"
            );
        }
    }
}

/// Logs that a message was "sent" to or "received" from the member at `peer`, without its content.
/// Idle nodes exchange heartbeats and digests all the time, so only states have the level `debug`.
pub(super) fn trace_message(action: &str, peer: &str, message: &Message) {
    let kind = message.kind();
    match message {
        Message::Sync { number, states } => {
            let states = states.len();
            tracing::debug!(peer, kind, number, states, "{action} a sync message");
        }
        Message::SyncTaken { number } => {
            tracing::trace!(peer, kind, number, "{action} a sync message");
        }
        Message::Heartbeat(_) => tracing::trace!(peer, "{action} a heartbeat"),
        _ => tracing::trace!(peer, kind, "{action} a sync message"),
    }
}

/// Estimates the size of a message in bytes without encoding it, for the byte limit of the queue.
fn estimate_bytes(message: &Message) -> usize {
    const SMALL: usize = 64;
    SMALL
        + match message {
            Message::Sync { states, .. } => states.iter().map(|state| weight_of_state(state)).sum(),
            Message::Digest(digest) => digest.buckets.len() * 12,
            Message::Compared { differ, .. } => differ.len(),
            Message::Contents { buckets, .. } => buckets
                .iter()
                .map(|bucket| SMALL + bucket.states.len() * 3 * SMALL)
                .sum(),
            Message::Want { wanted } => wanted.len() * 2 * SMALL,
            Message::Heartbeat(heartbeat) => {
                (heartbeat.missed.len() + heartbeat.lacks.len() + heartbeat.known.len()) * SMALL
            }
            Message::HealthStatuses(statuses) => statuses.len() * 4 * SMALL,
            Message::SyncTaken { .. } | Message::ConnectionBroke(_) | Message::LeaveTaken => 0,
        }
}

/// Estimates the encoded size of a publication in bytes, from its instances and their metadata.
fn weight_of_state(state: &PublicationState) -> usize {
    const STATE: usize = 128;
    let instances = state
        .publication
        .iter()
        .flat_map(|publication| publication.content.instances());
    let labels = instances
        .clone()
        .flat_map(|instance| instance.metadata.iter());
    STATE * (2 + instances.count())
        + labels
            .map(|(key, value)| key.len() + value.len())
            .sum::<usize>()
}

#[cfg(test)]
mod tests {
    use tokio_stream::StreamExt;

    use super::*;

    fn taken(number: u64) -> Message {
        Message::SyncTaken { number }
    }

    #[tokio::test]
    async fn a_full_queue_ends_the_stream() {
        let close_signal = CancellationToken::new();
        let (queue, mut outgoing) = queue(
            "n2:8848",
            PeerMetrics::new(Default::default()),
            close_signal.clone(),
        );
        for number in 0..MAX_MESSAGES as u64 {
            assert_eq!(queue.offer(taken(number)), Ok(()));
        }
        assert_eq!(outgoing.next().await, Some(encode(&taken(0))));
        assert_eq!(queue.offer(taken(64)), Ok(()), "there is room again");
        assert_eq!(queue.offer(taken(65)), Err(DropReason::Full));
        assert!(close_signal.is_cancelled());
        assert_eq!(outgoing.next().await, None, "nothing is sent behind a gap");
        assert_eq!(queue.offer(taken(66)), Err(DropReason::Ended));
    }

    #[tokio::test]
    async fn an_empty_queue_takes_a_message_of_any_size() {
        let huge = Message::Compared {
            number: 1,
            differ: vec![0; MAX_BYTES + 1],
        };
        let (queue, mut outgoing) = queue(
            "n2:8848",
            PeerMetrics::new(Default::default()),
            CancellationToken::new(),
        );
        assert_eq!(queue.offer(huge.clone()), Ok(()));
        assert_eq!(queue.offer(taken(1)), Err(DropReason::Full));
        assert_eq!(outgoing.next().await, None);
    }

    #[tokio::test]
    async fn a_message_that_is_too_long_is_skipped() {
        let (queue, mut outgoing) = queue(
            "n2:8848",
            PeerMetrics::new(Default::default()),
            CancellationToken::new(),
        );
        queue
            .offer(Message::Compared {
                number: 1,
                differ: vec![0; MESSAGE_BYTES],
            })
            .expect("waits");
        queue.offer(taken(1)).expect("waits");
        assert_eq!(outgoing.next().await, Some(encode(&taken(1))));
        drop(queue);
        assert_eq!(outgoing.next().await, None);
    }
}
