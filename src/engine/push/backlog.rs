//! Pushes that wait to be sent.

use std::collections::BTreeMap;

use crate::push::{Push, PushNo};

/// Waiting pushes, the oldest first: only the newest of each subscription.
#[derive(Debug, Default)]
pub struct Backlog {
    pushes: BTreeMap<PushNo, Push>,
    bytes: usize,
}

/// The pushes have too many bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BacklogFull;

impl Backlog {
    /// The bytes of all its pushes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a push, and removes the one that it supersedes. Fails if all pushes together would
    /// exceed `budget` bytes; the superseded one is removed even then. An empty backlog accepts a
    /// push of any size.
    pub fn add(&mut self, push: Push, budget: usize) -> Result<(), BacklogFull> {
        if let Some(stale) = push
            .supersedes
            .and_then(|number| self.pushes.remove(&number))
        {
            self.bytes -= stale.bytes();
        }
        if self.bytes + push.bytes() > budget && !self.pushes.is_empty() {
            return Err(BacklogFull);
        }
        self.bytes += push.bytes();
        self.pushes.insert(push.number, push);
        Ok(())
    }

    /// Removes the oldest push.
    pub fn take(&mut self) -> Option<Push> {
        let (_, push) = self.pushes.pop_first()?;
        self.bytes -= push.bytes();
        Some(push)
    }

    /// How many pushes wait.
    #[expect(clippy::len_without_is_empty, reason = "no other crate asks that")]
    pub fn len(&self) -> usize {
        self.pushes.len()
    }
}
