//! Finds the silent connections without reading all of them.
//!
//! A message only stores its time in its connection, so requests never touch this queue. An entry
//! may therefore be outdated. It is corrected when it comes up, which happens about once for each
//! health check of a client.

use std::{cmp::Reverse, collections::BinaryHeap};

use roster_model::Tick;

/// Connections, ordered by the last message of which the queue knows.
#[derive(Debug)]
pub(super) struct IdleQueue<Id>(BinaryHeap<Reverse<(Tick, Id)>>);

impl<Id: Ord + Clone> IdleQueue<Id> {
    pub(super) fn new() -> Self {
        Self(BinaryHeap::new())
    }

    /// Adds a connection that has sent a message at `heard`, or later.
    pub(super) fn insert(&mut self, id: Id, heard: Tick) {
        self.0.push(Reverse((heard, id)));
    }

    /// Returns the connections whose last message `is_old`. They stay in the queue. `last_message`
    /// reads the true time, and returns `None` for a connection that has ended.
    pub(super) fn find_silent(
        &mut self,
        is_old: impl Fn(Tick) -> bool,
        mut last_message: impl FnMut(&Id) -> Option<Tick>,
    ) -> Vec<Id> {
        let mut due = Vec::new();
        while self.0.peek().is_some_and(|Reverse((at, _))| is_old(*at)) {
            due.extend(self.0.pop());
        }

        let mut silent = Vec::new();
        for Reverse((_, id)) in due {
            let Some(heard) = last_message(&id) else {
                continue;
            };
            if is_old(heard) {
                silent.push(id.clone());
            }
            self.insert(id, heard);
        }
        silent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_follow_the_health_checks_and_not_the_scans() {
        const FROZEN: u64 = 0;
        const CLOSED: u64 = 1;

        let mut queue = IdleQueue::new();
        for id in 0..100 {
            queue.insert(id, Tick(0));
        }

        let mut reads = [0; 100];
        for now in (0..=60_000).step_by(250) {
            let silent = queue.find_silent(
                |heard| Tick(now).since(heard) >= 5_500,
                |id| {
                    reads[*id as usize] += 1;
                    match *id {
                        FROZEN => Some(Tick(0)),
                        CLOSED => None,
                        _ => Some(Tick(now - now % 5_000)),
                    }
                },
            );
            let expected: &[u64] = if now < 5_500 { &[] } else { &[FROZEN] };
            assert_eq!(silent, expected, "at {now}");
        }

        assert_eq!(reads[CLOSED as usize], 1);
        assert_eq!(reads[2..], [11; 98]);
    }
}
