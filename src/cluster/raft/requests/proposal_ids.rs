//! Gives each proposal of this node an id, and remembers which of them still have a caller.
//!
//! An id contains the lowest number that still has a caller. The state machine forgets the outcomes
//! below it. Promises:
//! - No id is given twice, not even after a restart or with a wrong clock.
//! - The outcome of a proposal is remembered as long as its caller may repeat it.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use roster_model::ProposalId;

/// The ids of one run of this process.
pub(crate) struct ProposalIds {
    /// 128 random bits, drawn at the start of the process.
    run_id: u128,
    pending: Mutex<PendingIds>,
}

#[derive(Default)]
struct PendingIds {
    next: u64,
    /// Numbers whose callers still wait.
    numbers: BTreeSet<u64>,
}

/// The id of a proposal whose caller still waits. Dropping it says that the caller is gone.
pub(crate) struct PendingId<'a> {
    pub(crate) id: ProposalId,
    ids: &'a ProposalIds,
}

impl ProposalIds {
    pub(crate) fn new(run_id: u128) -> Self {
        Self {
            run_id,
            pending: Mutex::default(),
        }
    }

    /// Allocates the id of a new proposal. It counts as pending until the result is dropped.
    pub(crate) fn next(&self) -> PendingId<'_> {
        let mut pending = self.pending.lock();
        let number = pending.next;
        pending.next += 1;
        pending.numbers.insert(number);
        let oldest = pending.numbers.first().copied().unwrap_or(number);
        PendingId {
            id: ProposalId {
                origin: self.run_id,
                number,
                oldest,
            },
            ids: self,
        }
    }
}

impl Drop for PendingId<'_> {
    fn drop(&mut self) {
        self.ids.pending.lock().numbers.remove(&self.id.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_names_the_oldest_pending_proposal() {
        let ids = ProposalIds::new(7);
        let (first, second) = (ids.next(), ids.next());
        drop(second);
        let third = ids.next();
        assert_eq!((third.id.number, third.id.oldest), (2, 0));
        drop(first);
        assert_eq!(ids.next().id.oldest, 2);
        drop(third);
        assert_eq!(
            ids.next().id,
            ProposalId {
                origin: 7,
                number: 4,
                oldest: 4
            }
        );
    }
}
