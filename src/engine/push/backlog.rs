//! Pushes that wait to be sent.

use std::collections::BTreeMap;

use crate::{
    engine::push::{ConfigPush, FuzzyPush, FuzzyUpdate, Push, PushNo},
    model::ClientId,
};

/// A push that can wait.
pub(crate) trait QueuedPush {
    /// Its number.
    fn number(&self) -> PushNo;
    /// The push that it replaces.
    fn supersedes(&self) -> Option<PushNo>;
    /// About its memory.
    fn bytes(&self) -> usize;
}

impl QueuedPush for Push {
    fn number(&self) -> PushNo {
        self.number
    }

    fn supersedes(&self) -> Option<PushNo> {
        self.supersedes
    }

    fn bytes(&self) -> usize {
        self.list.hosts.len()
    }
}

impl QueuedPush for ConfigPush {
    fn number(&self) -> PushNo {
        self.number
    }

    fn supersedes(&self) -> Option<PushNo> {
        self.supersedes
    }

    fn bytes(&self) -> usize {
        self.key.id.len()
    }
}

impl QueuedPush for FuzzyPush {
    fn number(&self) -> PushNo {
        self.number
    }

    fn supersedes(&self) -> Option<PushNo> {
        None
    }

    fn bytes(&self) -> usize {
        let names = if let FuzzyUpdate::Exist { names, .. } = &self.news { names.as_slice() } else { &[] };
        NAME_BYTES * names.len().max(1)
    }
}

/// About the bytes of one name in a push.
const NAME_BYTES: usize = 128;

/// A push of any kind, for a client with a connection.
#[derive(Debug)]
pub enum StreamPush {
    /// The list of a service.
    List(Push),
    /// Tells that a config changed.
    Config(ConfigPush),
    /// Tells which services exist.
    Names(FuzzyPush),
}

impl StreamPush {
    /// The client that it is for.
    pub fn client(&self) -> &ClientId {
        match self {
            Self::List(push) => &push.client,
            Self::Config(push) => &push.client,
            Self::Names(push) => &push.client,
        }
    }

    fn queued(&self) -> &dyn QueuedPush {
        match self {
            Self::List(push) => push,
            Self::Config(push) => push,
            Self::Names(push) => push,
        }
    }
}

impl QueuedPush for StreamPush {
    fn number(&self) -> PushNo {
        self.queued().number()
    }

    fn supersedes(&self) -> Option<PushNo> {
        self.queued().supersedes()
    }

    fn bytes(&self) -> usize {
        self.queued().bytes()
    }
}

/// Waiting pushes, the oldest first: only the newest of each subscription.
#[derive(Debug)]
pub(crate) struct Backlog<P> {
    pushes: BTreeMap<PushNo, P>,
    bytes: usize,
}

/// The pushes have too many bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BacklogFull;

impl<P> Default for Backlog<P> {
    fn default() -> Self {
        Self { pushes: BTreeMap::new(), bytes: 0 }
    }
}

impl<P: QueuedPush> Backlog<P> {
    /// Adds a push, and removes the one that it supersedes. All together may have `budget` bytes, but a single one is always
    /// accepted.
    pub(crate) fn add(&mut self, push: P, budget: usize) -> Result<(), BacklogFull> {
        if let Some(stale) = push.supersedes().and_then(|number| self.pushes.remove(&number)) {
            self.bytes -= stale.bytes();
        }
        if self.bytes + push.bytes() > budget && !self.pushes.is_empty() {
            return Err(BacklogFull);
        }
        self.bytes += push.bytes();
        self.pushes.insert(push.number(), push);
        Ok(())
    }

    /// Removes the oldest push.
    pub(crate) fn take(&mut self) -> Option<P> {
        let (_, push) = self.pushes.pop_first()?;
        self.bytes -= push.bytes();
        Some(push)
    }

    /// How many wait.
    pub(crate) fn len(&self) -> usize {
        self.pushes.len()
    }

    /// Removes all.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}
