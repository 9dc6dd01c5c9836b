//! Charges the memory of an xDS stream to the budget of its caller.
//!
//! The buffers of a stream keep the size of its longest request and its longest response. So each
//! part of a stream counts with its peak, until the stream ends.

use std::sync::Arc;

use axum::body::Body;
use futures_util::TryStreamExt;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use parking_lot::Mutex;
use roster_runtime::{
    QuotaKey,
    connection::{Connection, RequestMemory},
};
use tonic::Status;

/// A flag for compression and a length precede each gRPC message.
const PREFIX_BYTES: usize = 5;

/// What takes memory in a stream.
#[derive(Clone, Copy, Debug)]
pub(super) enum StreamPart {
    Request,
    Names,
    Response,
}

/// The memory of one stream. Clones share it, and the last one releases it.
#[derive(Clone, Debug, Default)]
pub(super) struct StreamMemory(Arc<Mutex<StreamAccount>>);

#[derive(Debug, Default)]
struct StreamAccount {
    memory: RequestMemory,
    /// The most bytes that each [`StreamPart`] has had.
    peaks: [usize; 3],
}

impl StreamMemory {
    /// Wraps the `body` of a stream, so that each request counts as soon as its length is known.
    pub(super) fn count_requests(&self, body: Incoming) -> Body {
        let memory = self.clone();
        let mut framing = MessageFraming::default();
        let chunks = body
            .into_data_stream()
            .map_err(|error| Status::from_error(error.into()));
        Body::from_stream(chunks.and_then(move |chunk| {
            let charged = memory.grow(StreamPart::Request, framing.longest_in(&chunk));
            std::future::ready(charged.map(|()| chunk))
        }))
    }

    /// Charges the stream to `quota_key`. Call it before the first request is read.
    pub(super) fn charge_to(&self, connection: &Connection, quota_key: QuotaKey) {
        self.0.lock().memory = RequestMemory::of_stream(connection, quota_key);
    }

    /// Records that a part has `bytes` now. Fails if the budget has no room, and the stream must
    /// end then.
    pub(super) fn grow(&self, part: StreamPart, bytes: usize) -> Result<(), Status> {
        let mut account = self.0.lock();
        let growth = bytes.saturating_sub(account.peaks[part as usize]);
        if growth == 0 {
            return Ok(());
        }

        account.peaks[part as usize] = bytes;
        let added = account.memory.add(growth);
        added.map_err(|error| Status::resource_exhausted(error.to_string()))
    }
}

/// Follows the boundaries of gRPC messages in the chunks of a body.
#[derive(Debug, Default)]
struct MessageFraming {
    /// The bytes of the next prefix that have arrived.
    prefix: Vec<u8>,
    /// The bytes of the current message that have not.
    missing: usize,
}

impl MessageFraming {
    /// The length of the longest message whose prefix ends in `chunk`, or 0.
    fn longest_in(&mut self, mut chunk: &[u8]) -> usize {
        let mut longest = 0;
        loop {
            let skipped = self.missing.min(chunk.len());
            self.missing -= skipped;
            chunk = &chunk[skipped..];

            let taken = (PREFIX_BYTES - self.prefix.len()).min(chunk.len());
            self.prefix.extend_from_slice(&chunk[..taken]);
            chunk = &chunk[taken..];
            let Ok([_, length @ ..]) = <[u8; PREFIX_BYTES]>::try_from(&self.prefix[..]) else {
                return longest;
            };

            self.prefix.clear();
            self.missing = u32::from_be_bytes(length) as usize;
            longest = longest.max(self.missing);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_counts_before_it_has_arrived_however_the_body_is_cut() {
        let mut body = Vec::new();
        for length in [3_u32, 0, 300] {
            body.push(0);
            body.extend(length.to_be_bytes());
            body.extend(vec![0xff; length as usize]);
        }
        body.push(0);
        body.extend(70_000_u32.to_be_bytes());

        for chunk_bytes in 1..=body.len() {
            let mut framing = MessageFraming::default();
            let chunks = body.chunks(chunk_bytes);
            let longest = chunks.map(|chunk| framing.longest_in(chunk)).max();
            assert_eq!(longest, Some(70_000), "{chunk_bytes}");
        }
    }
}
