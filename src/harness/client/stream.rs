//! Hands the pushes of a client to the workload.
//!
//! A push is acknowledged before the workload gets it, so a slow workload never looks like a slow
//! client. A stream that ends while its client still exists counts as an error.

use std::{sync::Arc, time::Instant};

use bytes::Bytes;

use super::message::{ListedService, PushBody};

/// Called for each push, on the task of the stream. Must not block.
pub type PushCallback = Arc<dyn Fn(ReceivedPush) + Send + Sync>;

/// A push that is not parsed yet. The workload decides when to parse it.
#[derive(Debug)]
pub struct ReceivedPush {
    /// When the client read the push from its stream.
    pub arrived: Instant,
    /// Its JSON.
    pub body: Bytes,
}

impl ReceivedPush {
    /// Parses the pushed list.
    pub fn view(&self) -> serde_json::Result<ListedService> {
        serde_json::from_slice::<PushBody>(&self.body).map(|body| body.service_info)
    }
}

/// A push callback that does nothing, for clients that have no subscriptions or do not check their
/// pushes.
pub fn ignore_pushes() -> PushCallback {
    Arc::new(|_| {})
}
