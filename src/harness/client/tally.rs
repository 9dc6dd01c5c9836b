//! Counts what arrived and what went wrong: failed calls, wrong answers and lost pushes.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use parking_lot::Mutex;

/// Only the first few different texts are kept, because a server that is down would give millions.
const NOTES_KEPT: usize = 8;

/// Why a call did not return what was asked for.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// No response, or a response with an error code.
    #[error("{0}")]
    Failed(String),
    /// An HTTP response with another status than 200.
    #[error("{status}: {text}")]
    Rejected {
        /// The HTTP status.
        status: u16,
        /// The body of the response.
        text: String,
    },
    /// A response that claims success but is not right.
    #[error("{0}")]
    Wrong(String),
}

/// The traffic and the failures of all clients of a run.
#[derive(Debug, Default)]
pub struct CallCounters {
    errors: AtomicU64,
    wrong: AtomicU64,
    lost: AtomicU64,
    replies: AtomicU64,
    reply_bytes: AtomicU64,
    pushes: AtomicU64,
    push_bytes: AtomicU64,
    wire_bytes: AtomicU64,
    /// Rejected HTTP requests by status.
    rejected: Mutex<BTreeMap<u16, u64>>,
    notes: Mutex<Vec<String>>,
}

/// The counters at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct TrafficCounts {
    /// Responses to calls.
    pub replies: u64,
    /// The bytes of their JSON, without compression.
    pub reply_bytes: u64,
    /// Pushes of lists.
    pub pushes: u64,
    /// The bytes of their messages, without compression.
    pub push_bytes: u64,
    /// All bytes that gRPC clients have read from their sockets, with compression and with the
    /// frames of HTTP/2.
    pub wire_bytes: u64,
}

impl TrafficCounts {
    /// The traffic between the `earlier` reading and this one.
    pub fn since(self, earlier: Self) -> Self {
        Self {
            replies: self.replies - earlier.replies,
            reply_bytes: self.reply_bytes - earlier.reply_bytes,
            pushes: self.pushes - earlier.pushes,
            push_bytes: self.push_bytes - earlier.push_bytes,
            wire_bytes: self.wire_bytes - earlier.wire_bytes,
        }
    }
}

impl CallCounters {
    /// Counts a failed call or a wrong answer, depending on the error.
    pub fn failure(&self, error: &CallError) {
        match error {
            CallError::Failed(text) => self.error(text),
            CallError::Rejected { status, .. } => {
                *self.rejected.lock().entry(*status).or_default() += 1;
                self.error(&error.to_string());
            }
            CallError::Wrong(text) => self.wrong(text),
        }
    }

    /// Counts a call that failed or was rejected.
    pub fn error(&self, text: &str) {
        self.errors.fetch_add(1, Relaxed);
        self.note(text);
    }

    /// Counts a response that claims success but has wrong content.
    pub fn wrong(&self, text: &str) {
        self.wrong.fetch_add(1, Relaxed);
        self.note(text);
    }

    /// Counts a push or an instance that never arrived.
    pub fn lost(&self, text: &str) {
        self.lost.fetch_add(1, Relaxed);
        self.note(text);
    }

    /// Counts a response of this length.
    pub fn reply(&self, bytes: usize) {
        self.replies.fetch_add(1, Relaxed);
        self.reply_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// Counts a push of this length.
    pub(crate) fn push(&self, bytes: usize) {
        self.pushes.fetch_add(1, Relaxed);
        self.push_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// Counts bytes that were read from a socket.
    pub(crate) fn received(&self, bytes: usize) {
        self.wire_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// The traffic so far.
    pub fn counts(&self) -> TrafficCounts {
        TrafficCounts {
            replies: self.replies.load(Relaxed),
            reply_bytes: self.reply_bytes.load(Relaxed),
            pushes: self.pushes.load(Relaxed),
            push_bytes: self.push_bytes.load(Relaxed),
            wire_bytes: self.wire_bytes.load(Relaxed),
        }
    }

    /// The numbers of failed calls, of wrong answers and of lost pushes.
    pub fn failures(&self) -> (u64, u64, u64) {
        (
            self.errors.load(Relaxed),
            self.wrong.load(Relaxed),
            self.lost.load(Relaxed),
        )
    }

    /// The number of rejected HTTP requests by status.
    pub fn rejections(&self) -> BTreeMap<u16, u64> {
        self.rejected.lock().clone()
    }

    /// The first few different texts of failures.
    pub fn notes(&self) -> Vec<String> {
        self.notes.lock().clone()
    }

    /// Keeps the text of a failure for the report, unless the same text or `NOTES_KEPT` texts are
    /// kept already.
    fn note(&self, text: &str) {
        let mut notes = self.notes.lock();
        if notes.len() < NOTES_KEPT && !notes.iter().any(|known| known == text) {
            notes.push(text.to_owned());
        }
    }
}
