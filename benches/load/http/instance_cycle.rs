//! The instances that one of several callers publishes, again and again in the same order. No two
//! callers have the same instance.

use std::sync::Arc;

use roster_harness::client::ClientInstance;

use crate::http::message::HttpInstance;

const PORT: u16 = 8080;

/// Builds the instance `number`, in one of the services `names`, with `round` as the version in its
/// metadata. Versions always have seven digits, so all requests have the same size.
pub(crate) fn numbered_instance(names: &[String], number: usize, round: u64) -> HttpInstance {
    let instance = ClientInstance::new(number, PORT, 1_000_000 + round);
    HttpInstance {
        service: names[number % names.len()].clone(),
        instance,
    }
}

pub(crate) struct InstanceCycle {
    names: Arc<Vec<String>>,
    first: usize,
    step: usize,
    count: usize,
    next: usize,
    round: u64,
}

impl InstanceCycle {
    /// Creates the cycle of the caller with the index `caller`. Of `count` instances in the
    /// services `names`, it gets those whose number modulo `callers` is its index.
    pub(crate) fn new(
        names: &Arc<Vec<String>>,
        caller: usize,
        callers: usize,
        count: usize,
    ) -> Self {
        Self {
            names: Arc::clone(names),
            first: caller,
            step: callers,
            count,
            next: caller,
            round: 0,
        }
    }

    /// This caller's next instance. After the last it starts over, and if `changes` is set, all
    /// instances of the new round get a new version in their metadata.
    pub(crate) fn next(&mut self, changes: bool) -> HttpInstance {
        let publication = numbered_instance(&self.names, self.next, self.round);
        self.next += self.step;
        if self.next >= self.count {
            self.next = self.first;
            self.round += u64::from(changes);
        }
        publication
    }
}
