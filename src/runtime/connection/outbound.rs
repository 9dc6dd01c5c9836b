//! The messages that wait to be sent on one stream.
//!
//! This is not a channel. A new push of a service replaces an older one that was not sent yet. A
//! push is encoded only when the transport is ready for it, so waiting pushes share the instance
//! lists. A long list is shared until it is written. tonic's encoder would copy and compress it for
//! each stream, so `roster_wire` frames the messages.

use std::{
    collections::VecDeque,
    convert::Infallible,
    net::IpAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use bytes::Bytes;
use compact_str::{CompactString, ToCompactString as _};
use hyper::{HeaderMap, body::Frame};
use parking_lot::Mutex;
use roster_engine::push::{Backlog, BacklogFull, FuzzyUpdate, Push, PushContent};
use roster_wire as wire;
use roster_wire::{Body, BodyParts, Compression, envelope::write_message};
use tonic::Status;

use crate::connection::{log_push, request_id};

/// Messages are copied into one frame until it has so many bytes. Long lists are frames of their
/// own.
const BATCH_BYTES: usize = 16 * 1024;

/// Messages other than pushes that may wait on one stream. A client gets at most one for each scan
/// and one for each set-up it sends. More can only wait if the client does not read.
const CONTROL_MESSAGES: usize = 16;

/// The sending half of one stream.
#[derive(Debug)]
pub struct Outbound {
    /// Address of this server, which each push contains.
    local: CompactString,
    /// The compression that the client accepts on this stream, according to its header
    /// `grpc-accept-encoding`.
    pub(super) compression: Compression,
    /// Bytes of pushes that may wait.
    budget: usize,
    slots: Mutex<OutboundSlots>,
}

#[derive(Debug, Default)]
struct OutboundSlots {
    control: VecDeque<(&'static str, Body)>,
    pushes: Backlog,
    /// Set when the stream must end, with its error if there is one.
    end: Option<Option<Status>>,
    /// Whether the trailers that end the stream were sent.
    ended: bool,
    waker: Option<Waker>,
}

impl Outbound {
    /// Creates the empty queue of one stream, in which up to `budget` bytes of pushes may wait.
    /// `local` is the address of this node, which each message names in its metadata.
    pub(crate) fn new(local: IpAddr, compression: Compression, budget: usize) -> Arc<Self> {
        Arc::new(Self {
            local: local.to_compact_string(),
            compression,
            budget,
            slots: Mutex::default(),
        })
    }

    /// Queues a control message of the type `kind`, which goes ahead of waiting pushes. Fails if
    /// too many control messages wait, because the client does not read.
    pub fn send(&self, kind: &'static str, body: Body) -> Result<(), BacklogFull> {
        let mut slots = self.slots.lock();
        if slots.control.len() >= CONTROL_MESSAGES {
            return Err(BacklogFull);
        }
        slots.control.push_back((kind, body));
        slots.wake();
        Ok(())
    }

    /// Queues a push. It replaces the push that it supersedes, if that was not sent yet. Fails if
    /// the waiting pushes would exceed the stream's budget of bytes.
    pub(crate) fn push(&self, push: Push) -> Result<(), BacklogFull> {
        let mut slots = self.slots.lock();
        slots.pushes.add(push, self.budget)?;
        slots.wake();
        Ok(())
    }

    /// The bytes of the pushes that wait.
    pub(super) fn waiting_bytes(&self) -> usize {
        self.slots.lock().pushes.bytes()
    }

    /// Ends the stream, with the error `status` if there is one. Waiting messages are dropped.
    pub fn end(&self, status: Option<Status>) {
        let mut slots = self.slots.lock();
        slots.control.clear();
        slots.pushes = Backlog::default();
        slots.end.get_or_insert(status);
        slots.wake();
    }

    /// Takes and encodes the next message; control messages go before pushes. Returns its type and
    /// its JSON. If nothing waits, returns `None` and wakes the task later.
    fn next(&self, context: &Context<'_>) -> Option<(&'static str, BodyParts)> {
        let mut slots = self.slots.lock();
        if let Some((kind, body)) = slots.control.pop_front() {
            return Some((kind, body.into()));
        }
        let Some(push) = slots.pushes.take() else {
            slots.waker = Some(context.waker().clone());
            return None;
        };
        drop(slots);

        log_push(&push, "sent");
        Some(encode(&push))
    }
}

/// The type and the JSON of the message for a push.
fn encode(push: &Push) -> (&'static str, BodyParts) {
    let id = request_id::of_push(push.number);
    let (kind, body) = match &push.content {
        PushContent::List {
            service,
            clusters,
            list,
        } => {
            let info = wire::ServiceInfo {
                service,
                clusters,
                list,
            };
            // Only a list is in several parts, because all its subscribers share its instances.
            return (
                "NotifySubscriberRequest",
                wire::notify_subscriber(id, &info),
            );
        }
        PushContent::Config { key, namespace } => (
            "ConfigChangeNotifyRequest",
            wire::notify_listener(id, key, namespace),
        ),
        PushContent::Names(FuzzyUpdate::Exist {
            pattern,
            names,
            initial,
            batch,
        }) => wire::notify_names(id, pattern, names, *initial, *batch),
        PushContent::Names(FuzzyUpdate::Complete(pattern)) => {
            // An initial batch, 1 of 1, without names ends the initial synchronization.
            wire::notify_names(id, pattern, &[], true, (1, 1))
        }
        PushContent::Names(FuzzyUpdate::Changed { name, exists }) => {
            wire::notify_name_changed(id, name, *exists)
        }
    };
    (kind, body.into())
}

impl OutboundSlots {
    /// Wakes the task that writes the stream, if it waits for a message or for the end.
    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

/// The body of the response on a stream.
#[derive(Debug)]
pub struct OutboundBody {
    outbound: Arc<Outbound>,
    /// The rest of a message that was begun: a long list, and what follows it.
    list: Option<Bytes>,
    tail: Bytes,
}

impl OutboundBody {
    /// Creates the body of a gRPC response, which streams the messages that are queued in
    /// `outbound`.
    pub fn new(outbound: Arc<Outbound>) -> Self {
        Self {
            outbound,
            list: None,
            tail: Bytes::new(),
        }
    }

    /// The next chunk of the stream: either several short messages copied together, or one long
    /// list without a copy. Empty if nothing waits.
    fn data(&mut self, context: &Context<'_>) -> Bytes {
        if let Some(list) = self.list.take() {
            return list;
        }
        let mut batch = std::mem::take(&mut self.tail).to_vec();
        while batch.len() < BATCH_BYTES
            && let Some((kind, body)) = self.outbound.next(context)
        {
            let Outbound {
                local, compression, ..
            } = &*self.outbound;
            if let Some([list, tail]) = write_message(&mut batch, kind, local, &body, *compression)
            {
                self.list = Some(list);
                self.tail = tail;
                break;
            }
        }
        batch.into()
    }
}

impl hyper::body::Body for OutboundBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let data = self.data(context);
        if !data.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(data))));
        }

        // No message waits. If the stream must end, send its trailers once.
        let mut slots = self.outbound.slots.lock();
        if slots.ended {
            return Poll::Ready(None);
        }
        let Some(error_if_any) = slots.end.take() else {
            // `self.data` registered the waker when it found no message.
            return Poll::Pending;
        };
        slots.ended = true;

        let mut trailers = HeaderMap::new();
        let status = error_if_any.unwrap_or_else(|| Status::ok(""));
        status
            .add_header(&mut trailers)
            .expect("messages are percent-encoded");
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }
}

#[cfg(test)]
mod tests {
    use hyper::body::Body as _;
    use prost::Message as _;
    use roster_engine::push::PushNo;
    use roster_model::ServiceKey;
    use roster_wire::{EncodedList, proto::Payload};

    use super::*;

    fn push(number: u64, supersedes: Option<u64>, size: usize) -> Push {
        Push {
            client: "c".into(),
            number: PushNo(number),
            supersedes: supersedes.map(PushNo),
            is_retry: false,
            content: PushContent::List {
                service: Arc::new(ServiceKey::new("", "", "s").expect("legal")),
                clusters: "".into(),
                list: EncodedList {
                    hosts: vec![b' '; size].into(),
                    compressed: None,
                    count: 0,
                    stamp: number,
                    protected: false,
                    cache: 10_000,
                },
            },
        }
    }

    fn outbound(budget: usize) -> Arc<Outbound> {
        Outbound::new([127, 0, 0, 1].into(), Compression::None, budget)
    }

    /// The bodies of all messages that wait, as prost reads them, and the status if the stream
    /// ends.
    fn sent(outbound: &Arc<Outbound>) -> (Vec<String>, Option<tonic::Code>) {
        let (mut body, mut context) = (
            OutboundBody::new(outbound.clone()),
            Context::from_waker(Waker::noop()),
        );
        let (mut data, mut code, mut bodies) = (Vec::new(), None, Vec::new());
        while let Poll::Ready(Some(Ok(frame))) = Pin::new(&mut body).poll_frame(&mut context) {
            data.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
            code = frame
                .trailers_ref()
                .and_then(Status::from_header_map)
                .map(|status| status.code());
        }
        let mut rest = data.as_slice();
        while let Some(([0, length @ ..], all)) = rest.split_first_chunk::<5>() {
            let (message, later) = all.split_at(u32::from_be_bytes(*length) as usize);
            let payload = Payload::decode(message).expect("a payload");
            assert_eq!(payload.encode_to_vec(), message);
            bodies.push(String::from_utf8_lossy(&payload.body.expect("a body").value).into_owned());
            rest = later;
        }
        assert!(rest.is_empty());
        (bodies, code)
    }

    #[test]
    fn short_and_long_lists_are_framed_as_prost_would() {
        let (outbound, sizes) = (
            outbound(usize::MAX),
            [0, 100, BATCH_BYTES, BATCH_BYTES + 1, 1, 3 << 20, 1 << 20],
        );
        (0..)
            .zip(sizes)
            .for_each(|(number, size)| outbound.push(push(number, None, size)).expect("fits"));
        let lists: Vec<usize> = sent(&outbound)
            .0
            .iter()
            .map(|body| body.matches(' ').count())
            .collect();
        assert_eq!(lists, sizes);
    }

    #[test]
    fn a_push_that_was_not_written_gives_way_to_its_successor() {
        let outbound = outbound(100);
        outbound.push(push(1, None, 60)).expect("fits");
        outbound
            .push(push(2, Some(1), 60))
            .expect("takes the place of the first");
        let (bodies, _) = sent(&outbound);
        assert!(
            matches!(&bodies[..], [body] if body.contains(r#""requestId":"4""#)),
            "{bodies:?}"
        );
    }

    #[test]
    fn the_budget_holds_but_one_large_push_always_passes() {
        let outbound = outbound(100);
        outbound.push(push(1, None, 500)).expect("the only one");
        assert_eq!(outbound.push(push(2, None, 1)), Err(BacklogFull));
        assert_eq!(sent(&outbound).0.len(), 1);
        outbound.push(push(3, None, 100)).expect("room again");
    }

    #[test]
    fn control_messages_go_first_and_are_few() {
        let outbound = outbound(100);
        outbound.push(push(1, None, 1)).expect("fits");
        for _ in 0..CONTROL_MESSAGES {
            outbound
                .send("SetupAckRequest", Bytes::from_static(b"ack"))
                .expect("fits");
        }
        assert_eq!(
            outbound.send("SetupAckRequest", Bytes::new()),
            Err(BacklogFull)
        );
        assert_eq!(sent(&outbound).0[0], "ack");
    }

    #[test]
    fn an_ended_stream_drops_what_waits_and_says_why_once() {
        let outbound = outbound(100);
        outbound.push(push(1, None, 1)).expect("fits");
        outbound.end(Some(Status::unavailable("gone")));
        outbound.end(None);
        assert_eq!(
            sent(&outbound),
            (Vec::new(), Some(tonic::Code::Unavailable))
        );
        assert_eq!(sent(&outbound), (Vec::new(), None));
    }
}
