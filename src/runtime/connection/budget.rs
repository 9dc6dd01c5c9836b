//! Limits the memory for requests and responses, per connection and for all connections together.
//!
//! A request reserves its memory as its bytes arrive, reserves more before it is parsed or
//! unpacked, and releases all when it is answered. A response releases its memory when the
//! transport has taken all of it. Short messages reserve nothing, unless many on one connection are
//! unfinished.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use axum::body::{Body, Bytes, HttpBody};
use hyper::{
    Response, StatusCode,
    body::{Frame, SizeHint},
};
use parking_lot::Mutex;
use roster_model::limits;
use thiserror::Error;

use crate::{Quota, QuotaKey, Share, connection::Connection, metrics::names};

/// Messages up to this length reserve nothing.
const SHORT_MESSAGE_BYTES: usize = 16 * 1024;
/// So many messages and streams of a connection may be unfinished without a reservation.
const MAX_UNFINISHED: usize = 16;
/// All callers without a login together get this fraction of the limit of the node, in addition to
/// it.
const ANONYMOUS_FRACTION: usize = 16;
/// A response is given to the transport in pieces of this size, and releases its memory after the
/// last one.
const PIECE_BYTES: usize = 64 * 1024;

/// There is not enough memory or time left for a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum BudgetError {
    /// The connection has reached its limit.
    #[error(
        "this connection has reached its limit of {0} bytes of requests and responses in \
         progress; try again later"
    )]
    Connection(usize),
    /// The caller has its whole share of the limit of the node.
    #[error(
        "this caller has used up its share of the node's {0} bytes for requests and responses in \
         progress; try again later"
    )]
    Node(usize),
    /// The node is saturated, and the connection sends more than its share.
    #[error(
        "the node is overloaded, and this connection sends more requests than its share; try \
         again later"
    )]
    Backlog,
    /// The request needs more memory than any request gets, so it is no use to repeat it.
    #[error("the request would take more than {0} bytes of memory; send it in smaller parts")]
    Request(usize),
}

impl BudgetError {
    /// The HTTP status of the refusal.
    pub fn status(self) -> StatusCode {
        match self {
            Self::Connection(_) | Self::Node(_) | Self::Backlog => StatusCode::SERVICE_UNAVAILABLE,
            Self::Request(_) => StatusCode::PAYLOAD_TOO_LARGE,
        }
    }
}

/// The limits of a node, in bytes, and who has how much.
#[derive(Debug)]
pub(super) struct Budget {
    connection_limit: usize,
    node_limit: usize,
    trusted: Arc<Quota>,
    anonymous: Arc<Quota>,
}

/// The reserved memory of one message. Dropping it releases the memory.
#[derive(Debug, Default)]
pub struct Reservation(Option<ReservedBytes>);

#[derive(Debug)]
struct ReservedBytes {
    share: Share,
    /// The maximum size of `share`, in bytes.
    share_limit: usize,
    /// The bytes of all messages of the connection, and those of this one.
    connection: Arc<AtomicUsize>,
    bytes: usize,
}

impl Drop for ReservedBytes {
    fn drop(&mut self) {
        self.connection.fetch_sub(self.bytes, Relaxed);
    }
}

impl Budget {
    /// Creates the budget from the limits in bytes for each `connection` and for the whole `node`.
    /// Callers that have not logged in share a small separate quota, so they cannot use up the
    /// memory of the others.
    pub(super) fn new(connection: usize, node: usize) -> Self {
        Self {
            connection_limit: connection,
            node_limit: node,
            trusted: Quota::new(node),
            anonymous: Quota::new(node / ANONYMOUS_FRACTION),
        }
    }

    /// Grows a reservation to a total of `bytes`, within the limits of the connection and of the
    /// quota key. `connection` counts the reserved bytes of the connection. Messages up to
    /// [`SHORT_MESSAGE_BYTES`] reserve nothing and always pass. After an error the reservation is
    /// empty.
    ///
    /// A message that is larger than a limit reserves the whole limit, so it passes only while no
    /// other message is in progress.
    pub(super) fn grow(
        &self,
        reservation: &mut Reservation,
        connection: &Arc<AtomicUsize>,
        quota_key: impl FnOnce() -> QuotaKey,
        bytes: usize,
    ) -> Result<(), BudgetError> {
        if bytes <= SHORT_MESSAGE_BYTES {
            return Ok(());
        }

        // After an error `reserved` is dropped, which gives all its bytes back.
        let mut reserved = match reservation.0.take() {
            Some(reserved) => reserved,
            None => self.begin(connection, quota_key()),
        };

        // Charge the connection for the growth. One message counts as at most the whole limit.
        let connection_limit = self.connection_limit;
        let added = bytes.min(connection_limit).saturating_sub(reserved.bytes);
        reserved.bytes += added;
        let connection_total = connection.fetch_add(added, Relaxed) + added;
        if connection_total > connection_limit {
            Self::count_refusal("connection");
            return Err(BudgetError::Connection(connection_limit));
        }

        // Then charge the quota key's share of the node's memory, capped in the same way.
        if !reserved.share.resize(bytes.min(reserved.share_limit)) {
            Self::count_refusal("node");
            return Err(BudgetError::Node(self.node_limit));
        }

        reservation.0 = Some(reserved);
        Ok(())
    }

    /// Begins a reservation of zero bytes, in the quota that applies to `quota_key`.
    fn begin(&self, connection: &Arc<AtomicUsize>, quota_key: QuotaKey) -> ReservedBytes {
        let quota = match quota_key {
            QuotaKey::Anonymous(_) => &self.anonymous,
            _ => &self.trusted,
        };
        ReservedBytes {
            share: quota.take(quota_key, 0).expect("zero bytes always fit"),
            share_limit: quota.limit(0),
            connection: connection.clone(),
            bytes: 0,
        }
    }

    /// Counts a message for which this budget had no room.
    fn count_refusal(budget: &'static str) {
        ::metrics::counter!(names::REFUSED_MESSAGES, "budget" => budget).increment(1);
    }
}

/// The memory of all that an HTTP request becomes: its parsed body, and what its handler unpacks or
/// copies. Clones share it, and the last one releases it.
///
/// The default counts nothing. It is for work that no client has asked for over a connection.
#[derive(Clone, Debug, Default)]
pub struct RequestMemory(Option<Arc<RequestAccount>>);

#[derive(Debug)]
struct RequestAccount {
    budget: Arc<Budget>,
    /// The bytes of all messages of the connection.
    connection: Arc<AtomicUsize>,
    quota_key: QuotaKey,
    /// The bytes that were added so far, and their reservation.
    total: Mutex<(usize, Reservation)>,
}

impl RequestMemory {
    /// Begins to count a request on `connection` against `quota_key`.
    pub fn new(connection: &Connection, quota_key: QuotaKey) -> Self {
        Self::within(
            connection.budget.clone(),
            connection.reserved.clone(),
            quota_key,
        )
    }

    fn within(budget: Arc<Budget>, connection: Arc<AtomicUsize>, quota_key: QuotaKey) -> Self {
        Self(Some(Arc::new(RequestAccount {
            budget,
            connection,
            quota_key,
            total: Mutex::default(),
        })))
    }

    /// Reserves `bytes` more. Fails if the connection or the quota key has no room for them, or if
    /// the request would exceed [`limits::REQUEST_MEMORY_BYTES`]. The request must end then.
    pub fn add(&self, bytes: usize) -> Result<(), BudgetError> {
        let Some(account) = &self.0 else {
            return Ok(());
        };
        let (total, reservation) = &mut *account.total.lock();
        *total = total.saturating_add(bytes);

        // The budget lets a message of any size pass while it is alone.
        if *total > limits::REQUEST_MEMORY_BYTES {
            return Err(BudgetError::Request(limits::REQUEST_MEMORY_BYTES));
        }
        let quota_key = || account.quota_key.clone();
        account
            .budget
            .grow(reservation, &account.connection, quota_key, *total)
    }
}

/// Counts the messages and streams that are being read from a connection. Each has a clone.
#[derive(Clone, Debug, Default)]
pub struct ReadGuard(Arc<()>);

impl ReadGuard {
    /// Whether the connection has more unfinished messages and streams than a well-behaved client
    /// needs.
    pub fn is_excessive(&self) -> bool {
        Arc::strong_count(&self.0) > MAX_UNFINISHED
    }

    /// The bytes to reserve for a message before any of it has arrived. That is 0 unless the
    /// connection has too many unfinished messages, which would otherwise take memory outside of
    /// any budget.
    pub fn deposit(&self) -> usize {
        if self.is_excessive() {
            SHORT_MESSAGE_BYTES + 1
        } else {
            0
        }
    }
}

impl Reservation {
    /// Whether the message is so short that nothing was reserved.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The bytes for which the connection is charged.
    pub fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |reserved| reserved.bytes)
    }

    /// Moves the reservation into the body of `response`, so that its memory counts against the
    /// budget until the transport has taken the whole body, or has dropped it.
    pub fn hold<B>(self, response: Response<B>) -> Response<Body>
    where
        B: HttpBody<Data = Bytes> + Send + 'static,
        B::Error: Into<axum::BoxError>,
    {
        if self.is_empty() {
            return response.map(Body::new);
        }
        response.map(|body| {
            Body::new(ReservedBody {
                body: Body::new(body),
                rest: Bytes::new(),
                _reserved: self,
            })
        })
    }
}

/// A response body with its reservation.
struct ReservedBody {
    body: Body,
    /// The part of the last frame that was not sent yet.
    rest: Bytes,
    _reserved: Reservation,
}

impl HttpBody for ReservedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.rest.is_empty() {
            let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(context)?) else {
                return Poll::Ready(None);
            };
            match frame.into_data() {
                Ok(data) => self.rest = data,
                Err(other) => return Poll::Ready(Some(Ok(other))),
            }
        }
        let piece = self.rest.len().min(PIECE_BYTES);
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(piece)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let left = self.rest.len() as u64;
        let body = self.body.size_hint();
        let mut hint = SizeHint::new();
        hint.set_lower(body.lower() + left);
        if let Some(upper) = body.upper() {
            hint.set_upper(upper + left);
        }
        hint
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    const MIB: usize = 1024 * 1024;

    fn reserve(
        budget: &Budget,
        connection: &Arc<AtomicUsize>,
        bytes: usize,
    ) -> Result<Reservation, BudgetError> {
        let mut reservation = Reservation::default();
        budget
            .grow(
                &mut reservation,
                connection,
                || QuotaKey::User("ann".into()),
                bytes,
            )
            .map(|()| reservation)
    }

    #[test]
    fn a_reservation_is_released_and_a_refused_message_reserves_nothing() {
        let (one, other, budget) = (
            Arc::default(),
            Arc::default(),
            Budget::new(2 * MIB, 4 * MIB),
        );
        let first = reserve(&budget, &one, 2 * MIB).expect("free");
        assert_eq!(
            reserve(&budget, &one, MIB).map(drop),
            Err(BudgetError::Connection(2 * MIB))
        );
        assert_eq!(
            reserve(&budget, &other, 2 * MIB).map(drop),
            Err(BudgetError::Node(4 * MIB))
        );
        reserve(&budget, &other, MIB).expect("a refused message reserves nothing");
        assert!(
            reserve(&budget, &one, SHORT_MESSAGE_BYTES).is_ok(),
            "short messages reserve nothing"
        );
        drop(first);
        reserve(&budget, &one, 9 * MIB).expect("a message larger than the budget passes alone");
        assert_eq!((one.load(Relaxed), other.load(Relaxed)), (0, 0));
    }

    #[test]
    fn what_a_request_becomes_adds_up_and_is_limited_even_if_it_is_alone() {
        let budget = Arc::new(Budget::new(4 * MIB, 4 * MIB));
        let connection = Arc::<AtomicUsize>::default();
        let begin = || {
            RequestMemory::within(
                budget.clone(),
                connection.clone(),
                QuotaKey::User("ann".into()),
            )
        };

        let request = begin();
        let job = request.clone();
        assert_eq!((request.add(MIB), job.add(MIB)), (Ok(()), Ok(())));
        drop(request);
        assert_eq!(connection.load(Relaxed), 2 * MIB, "its job goes on");
        assert_eq!(begin().add(2 * MIB), Err(BudgetError::Node(4 * MIB)));

        let limit = limits::REQUEST_MEMORY_BYTES;
        assert_eq!(job.add(limit - 2 * MIB), Ok(()));
        assert_eq!(job.add(1), Err(BudgetError::Request(limit)));
        drop(job);
        assert_eq!(connection.load(Relaxed), 0);
    }

    #[tokio::test]
    async fn a_response_keeps_its_reservation_until_it_is_sent() {
        let connection = Arc::default();
        let reserved = reserve(&Budget::new(MIB, MIB), &connection, MIB).expect("free");
        let mut body = reserved
            .hold(Response::new(Body::from(vec![7; MIB])))
            .into_body();
        assert_eq!(body.size_hint().exact(), Some(MIB as u64));
        let mut taken = 0;
        while taken < MIB {
            assert_eq!(connection.load(Relaxed), MIB, "after {taken} bytes");
            taken += body
                .frame()
                .await
                .expect("more")
                .expect("bytes")
                .into_data()
                .expect("bytes")
                .len();
        }
        assert!(body.is_end_stream());
        drop(body);
        assert_eq!(connection.load(Relaxed), 0);
    }
}
