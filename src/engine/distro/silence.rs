//! Limits how long a series of faults can keep a dead HTTP client listed
//! (`docs/design/liveness.md`).
//!
//! Heartbeats are not replicated, so their timeouts restart after each takeover and each pause. To
//! give that an end, the state of a publication says for how long no owner has heard its client.
//! The next heartbeat makes a new version without that silence.

use roster_model::{Cause, Millis, PublicationState, Tick};

use crate::{
    distro::{
        Distro,
        record::{Location, RecordNo},
    },
    membership::Members,
};

impl Distro {
    /// Records that no heartbeat of a publication has arrived `since` then. An earlier start of the
    /// silence stays. A single node records nothing, because it does not measure its pauses.
    pub(crate) fn note_silence(&mut self, location: Location, since: Tick, members: &Members) {
        if !members.all.is_empty()
            && let Some(number) = self.records.at(location)
            && self.silences.get(number).is_none()
        {
            self.silences.add(number, 0, since);
        }
    }

    /// Ends the silence of a publication. Returns whether one was recorded.
    pub(crate) fn note_heard(&mut self, location: Location) -> bool {
        !self.silences.is_empty()
            && self
                .records
                .at(location)
                .is_some_and(|number| self.silences.remove(number).is_some())
    }

    /// For how many milliseconds no owner has heard the client of a publication. Zero if no silence
    /// is recorded.
    pub(crate) fn total_silence(&self, now: Tick, location: Location) -> Millis {
        let number = self.records.at(location);
        number
            .and_then(|number| self.silence(now, number))
            .unwrap_or(0)
    }

    /// Leaves the last `millis` out of all silences, because another node may have heard the
    /// clients without this one knowing.
    pub(crate) fn discount_silences(&mut self, millis: Millis) {
        self.silences.postpone(millis);
    }

    /// The silence of a record in milliseconds, if one is recorded.
    pub(super) fn silence(&self, now: Tick, number: RecordNo) -> Option<Millis> {
        let earlier = self.silences.get(number)?;
        Some(earlier.saturating_add(now.since(self.silences.due(number)?)))
    }

    /// Replaces the silence of a record with that of a newer state.
    pub(super) fn adopt_silence(&mut self, now: Tick, number: RecordNo, state: &PublicationState) {
        if !self.silences.is_empty() {
            self.silences.remove(number);
        }
        if let Some(Cause::Silence(silence)) = state.ended {
            self.silences.add(number, silence, now);
        }
    }
}
