//! The messages that wait to be sent on one stream.
//!
//! This is not a channel. A new push of a service replaces an older one that was not sent yet. A push is encoded only when the
//! transport is ready for it, so waiting pushes share the instance lists.

use std::{
    collections::VecDeque,
    net::IpAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use futures_core::Stream;
use parking_lot::Mutex;
use tonic::Status;

use crate::{
    engine::push::{Backlog, BacklogFull, FuzzyUpdate, StreamPush},
    proto::{Metadata, Payload, google::protobuf::Any},
    runtime::connection::request_id,
    wire,
    wire::Body,
};

/// Messages other than pushes that may wait on one stream. A client gets at most one for each scan and one for each set-up it
/// sends. More can only wait if the client does not read.
const CONTROL_MESSAGES: usize = 16;

/// The sending half of one stream.
#[derive(Debug)]
pub struct Outbound {
    /// Address of this server, which each push contains.
    local: IpAddr,
    /// Bytes of pushes that may wait.
    budget: usize,
    slots: Mutex<OutboundSlots>,
}

#[derive(Debug, Default)]
struct OutboundSlots {
    control: VecDeque<(&'static str, Body)>,
    pushes: Backlog<StreamPush>,
    end: Option<Option<Status>>,
    ended: bool,
    waker: Option<Waker>,
}

impl Outbound {
    /// A stream on which up to `budget` bytes of pushes may wait.
    pub fn new(local: IpAddr, budget: usize) -> Arc<Self> {
        Arc::new(Self { local, budget, slots: Mutex::default() })
    }

    /// Queues a message that is not a push.
    pub fn send(&self, kind: &'static str, body: Body) -> Result<(), BacklogFull> {
        let mut slots = self.slots.lock();
        if slots.control.len() >= CONTROL_MESSAGES {
            return Err(BacklogFull);
        }
        slots.control.push_back((kind, body));
        slots.wake();
        Ok(())
    }

    /// Queues a push. It replaces the push that it supersedes, if that was not sent yet.
    pub fn push(&self, push: StreamPush) -> Result<(), BacklogFull> {
        let mut slots = self.slots.lock();
        slots.pushes.add(push, self.budget)?;
        slots.wake();
        Ok(())
    }

    /// Ends the stream, with the error `status` if there is one. Waiting messages are dropped.
    pub fn end(&self, status: Option<Status>) {
        let mut slots = self.slots.lock();
        slots.control.clear();
        slots.pushes.clear();
        slots.end.get_or_insert(status);
        slots.wake();
    }

    fn render(&self, push: &StreamPush) -> Payload {
        let (kind, body) = match push {
            StreamPush::List(push) => {
                let id = request_id::of_push(push.number);
                ("NotifySubscriberRequest", wire::notify_subscriber(id, &push.info()))
            }
            StreamPush::Config(push) => {
                let id = request_id::of_push(push.number);
                ("ConfigChangeNotifyRequest", wire::notify_listener(id, &push.key, &push.namespace))
            }
            StreamPush::Names(push) => {
                let id = request_id::of_push(push.number);
                match &push.news {
                    FuzzyUpdate::Exist { pattern, services, initial, batch } => {
                        let body = wire::notify_names(id, &pattern.text, services, *initial, *batch);
                        ("NamingFuzzyWatchSyncRequest", body)
                    }
                    FuzzyUpdate::Complete(pattern) => {
                        ("NamingFuzzyWatchSyncRequest", wire::notify_names(id, &pattern.text, &[], true, (1, 1)))
                    }
                    FuzzyUpdate::Changed { service, exists } => {
                        ("NamingFuzzyWatchChangeNotifyRequest", wire::notify_name_changed(id, service, *exists))
                    }
                }
            }
        };
        payload(kind, self.local.to_string(), body)
    }
}

impl OutboundSlots {
    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

/// A message of type `kind` with this body.
pub(crate) fn payload(kind: &str, client_ip: String, body: Body) -> Payload {
    let metadata = Metadata { r#type: kind.to_owned(), client_ip, headers: Default::default() };
    Payload { metadata: Some(metadata), body: Some(Any { type_url: String::new(), value: body }) }
}

/// The stream of messages that the transport reads.
#[derive(Debug)]
pub(crate) struct OutboundStream(pub Arc<Outbound>);

impl Stream for OutboundStream {
    type Item = Result<Payload, Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut slots = self.0.slots.lock();
        if let Some((kind, body)) = slots.control.pop_front() {
            return Poll::Ready(Some(Ok(payload(kind, self.0.local.to_string(), body))));
        }
        if let Some(push) = slots.pushes.take() {
            drop(slots);
            return Poll::Ready(Some(Ok(self.0.render(&push))));
        }
        if slots.ended {
            return Poll::Ready(None);
        }
        if let Some(end) = slots.end.take() {
            slots.ended = true;
            return Poll::Ready(end.map(Err));
        }
        slots.waker = Some(context.waker().clone());
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;

    use super::*;
    use crate::{
        engine::push::{Push, PushNo},
        model::ServiceKey,
        wire::EncodedList,
    };

    fn push(number: u64, supersedes: Option<u64>, size: usize) -> StreamPush {
        StreamPush::List(Push {
            client: "c".into(),
            number: PushNo(number),
            supersedes: supersedes.map(PushNo),
            service: Arc::new(ServiceKey::new("", "", "s").expect("legal")),
            clusters: "".into(),
            list: EncodedList {
                hosts: vec![b' '; size].into(),
                count: 0,
                stamp: number,
                protected: false,
                cache: 10_000,
            },
        })
    }

    fn outbound(budget: usize) -> Arc<Outbound> {
        Outbound::new([127, 0, 0, 1].into(), budget)
    }

    fn next(outbound: &Arc<Outbound>) -> Poll<Option<Result<String, i32>>> {
        let mut stream = OutboundStream(outbound.clone());
        let polled = Pin::new(&mut stream).poll_next(&mut Context::from_waker(Waker::noop()));
        polled.map(|next| {
            next.map(|item| {
                item.map(|payload| String::from_utf8_lossy(&payload.body.expect("a body").value).into_owned())
                    .map_err(|status| status.code() as i32)
            })
        })
    }

    #[test]
    fn a_push_that_was_not_written_gives_way_to_its_successor() {
        let outbound = outbound(100);
        outbound.push(push(1, None, 60)).expect("fits");
        outbound.push(push(2, Some(1), 60)).expect("takes the place of the first");
        let Poll::Ready(Some(Ok(body))) = next(&outbound) else { panic!("a push") };
        assert!(body.contains(r#""requestId":"4""#), "{body}");
        assert!(next(&outbound).is_pending());
    }

    #[test]
    fn the_budget_holds_but_one_large_push_always_passes() {
        let outbound = outbound(100);
        outbound.push(push(1, None, 500)).expect("the only one");
        assert_eq!(outbound.push(push(2, None, 1)), Err(BacklogFull));
        assert!(next(&outbound).is_ready());
        outbound.push(push(3, None, 100)).expect("room again");
    }

    #[test]
    fn control_messages_go_first_and_are_few() {
        let outbound = outbound(100);
        outbound.push(push(1, None, 1)).expect("fits");
        for _ in 0..CONTROL_MESSAGES {
            outbound.send("SetupAckRequest", Bytes::from_static(b"ack")).expect("fits");
        }
        assert_eq!(outbound.send("SetupAckRequest", Bytes::new()), Err(BacklogFull));
        assert_eq!(next(&outbound), Poll::Ready(Some(Ok("ack".into()))));
    }

    #[test]
    fn an_ended_stream_drops_what_waits_and_says_why_once() {
        let outbound = outbound(100);
        outbound.push(push(1, None, 1)).expect("fits");
        outbound.end(Some(Status::unavailable("gone")));
        outbound.end(None);
        assert_eq!(next(&outbound), Poll::Ready(Some(Err(tonic::Code::Unavailable as i32))));
        assert_eq!(next(&outbound), Poll::Ready(None));
    }
}
