//! Hands the pushes of a client to the workload.
//!
//! A push is acknowledged before the workload gets it, so a slow workload never looks like a slow client. A stream that ends
//! while its client still exists counts as an error.

use std::{sync::Arc, time::Instant};

use bytes::Bytes;
use tonic::transport::Channel;

use super::{
    message::{ListedService, PushBody},
    tally::CallCounters,
};
use crate::{bridge::nacos::connection::receive_pushes, model::limits};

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
    let receive = |arrived: tokio::time::Instant, kind: &str, body, size| {
        if let Some(kind) = PUSHES.into_iter().find(|push| *push == kind) {
            tally.push(size);
            on_push(ReceivedPush { arrived: arrived.into_std(), kind, body });
        }
    };
    let Err(error) = receive_pushes(channel, "Roster-Bench", limits::LARGE_CLIENT_MESSAGE_BYTES, &receive).await;
    tally.error(&error.to_string());
}
