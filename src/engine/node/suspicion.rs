//! Writes the verdicts of the [`SuspicionDetector`](crate::health::SuspicionDetector) into the
//! publications of their clients. Distro replicates them like any other change of the owner.

use roster_model::{Cause, ClientId, Now, SuspicionTime, limits};

use crate::{node::Node, registry::ServiceNo};

/// A verdict that is not in all publications of its client yet.
#[derive(Debug)]
pub(super) struct PendingSuspicion {
    /// `None` if the suspicion ends.
    suspected_at: Option<SuspicionTime>,
    /// The last service whose publication has the verdict. `None` before the first.
    after: Option<ServiceNo>,
}

impl Node {
    /// Schedules the marking of a client's publications as suspected.
    pub(super) fn suspect(&mut self, now: Now, client: ClientId) {
        self.schedule_suspicion(client, Some(SuspicionTime::at(self.time(now))));
    }

    /// Ends the suspicion of a client, if there is one. The first batch is written at once, because
    /// the connection may be about to close, and then nothing could change its publications.
    pub(super) fn clear_suspicion(&mut self, now: Now, client: ClientId) {
        self.schedule_suspicion(client, None);
        self.apply_suspicions(now);
    }

    /// Schedules the start of a suspicion, or its end for `None`. Replaces an unfinished verdict.
    fn schedule_suspicion(&mut self, client: ClientId, suspected_at: Option<SuspicionTime>) {
        let pending = PendingSuspicion {
            suspected_at,
            after: None,
        };
        self.pending_suspicions.insert(client, pending);
    }

    /// Writes the pending verdicts into one batch of publications.
    pub(super) fn apply_suspicions(&mut self, now: Now) {
        let mut work = 0;
        while work < limits::SILENT_PER_POLL
            && let Some((id, mut pending)) = self.pending_suspicions.pop_first()
        {
            work += 1;
            // Held publications have no owner that could change them.
            let Ok(client) = self.registry.connected(&id) else {
                continue;
            };
            let Some(service) = self.registry.next_published(client, pending.after) else {
                continue;
            };

            let cause = match pending.suspected_at {
                Some(_) => Cause::Unanswered,
                None => Cause::Answered,
            };
            if self.distro.owns((service, client)) {
                work += self.change(now, cause, |registry| {
                    registry.set_suspected(service, client, pending.suspected_at)
                });
            }
            pending.after = Some(service);
            self.pending_suspicions.insert(id, pending);
        }
    }
}
