//! The fuzzy watch state of one client.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use roster_model::{NamePattern, Tick, WatchedName, limits};

use crate::{
    acl::Visibility,
    push::{FuzzyUpdate, PushNo, PushSettings, name_log::NameLog, retry::Retry},
};

/// Names in one message, as in Nacos.
const BATCH: usize = 10;
/// Messages to one client that may wait for acks. So a distant client hears of many names within a
/// few round trips.
const IN_FLIGHT: usize = 16;

/// What a client may know of a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClientKnowledge {
    Exists,
    Absent,
    /// The user may not read the name.
    Hidden,
    /// This node lacks the name, but may only have missed it. The client keeps what it has, until
    /// the serving policy changes.
    Unknown,
}

/// A client with fuzzy watches.
#[derive(Debug)]
pub(super) struct FuzzyWatcher {
    pub(super) visibility: Visibility,
    pub(super) patterns: BTreeMap<Arc<NamePattern>, InitialSync>,
    /// The last change in the log that was read for this client.
    read: u64,
    /// Names to send as single changes, apart from the log: failed notifications, and names that
    /// the client must drop.
    queued_changes: BTreeSet<WatchedName>,
    /// Messages without an ack, and when they were sent.
    pub(super) sent: BTreeMap<PushNo, (Tick, FuzzyUpdate)>,
    pub(super) retry: Retry,
    /// Nothing is sent before that, because the client failed to answer.
    paused_until: Tick,
}

/// The answer to a client that asked for all names that match a pattern.
#[derive(Debug, Default)]
pub(super) struct InitialSync {
    waiting: BTreeSet<WatchedName>,
    /// Messages so far.
    batches: usize,
    /// Whether the client waits for the end of the answer.
    initial: bool,
    /// Whether `waiting` has everything.
    complete: bool,
    /// The last change in the log when the client asked. The answer has all changes until then.
    requested_at_change: u64,
}

impl FuzzyWatcher {
    /// A watcher without patterns that receives the changes after number `read` in the log.
    pub(super) fn new(read: u64) -> Self {
        let patterns = BTreeMap::new();
        let queued_changes = BTreeSet::new();
        let sent = BTreeMap::new();
        Self {
            visibility: Visibility::Nothing,
            patterns,
            read,
            queued_changes,
            sent,
            retry: Retry::NAMES,
            paused_until: Tick(0),
        }
    }

    /// Starts or restarts the synchronization of all names that match a pattern, at the client's
    /// request.
    pub(super) fn ask(&mut self, pattern: &Arc<NamePattern>, initial: bool, log: &NameLog) {
        let sync = self.patterns.entry(pattern.clone()).or_default();
        sync.initial |= initial;
        sync.batches = 0;
        sync.complete = false;
        sync.requested_at_change = log.last();
    }

    /// Queues names about which the client and this node disagree. `last` says that no more follow
    /// for this request. Does nothing if the client does not watch the pattern.
    pub(super) fn queue_differences(
        &mut self,
        pattern: &NamePattern,
        names: Vec<WatchedName>,
        last: bool,
    ) {
        let Some(sync) = self.patterns.get_mut(pattern) else {
            return;
        };
        sync.waiting.extend(names);
        sync.complete |= last;
    }

    /// When the next message can be sent or an ack times out, whichever is first. `None` if the
    /// watcher is idle.
    pub(super) fn due(&self, now: Tick, log: &NameLog, settings: &PushSettings) -> Option<Tick> {
        let overdue = self
            .sent
            .values()
            .map(|(at, _)| *at + settings.ack_timeout)
            .min();
        let next = (self.sent.len() < IN_FLIGHT && self.has_updates(log))
            .then_some(now.max(self.paused_until));
        [overdue, next].into_iter().flatten().min()
    }

    /// Whether there may be something to send: unread changes, retries, or the rest of a
    /// synchronization.
    fn has_updates(&self, log: &NameLog) -> bool {
        self.read < log.last()
            || !self.queued_changes.is_empty()
            || self.patterns.iter().any(|(pattern, sync)| {
                !sync.waiting.is_empty() || self.needs_completion(pattern, sync)
            })
    }

    /// Whether [`FuzzyUpdate::Complete`] must be sent for a pattern: the client has acknowledged
    /// all names of its initial synchronization, and no message about it is in flight.
    fn needs_completion(&self, pattern: &Arc<NamePattern>, sync: &InitialSync) -> bool {
        let is_about = |update: &FuzzyUpdate| match update {
            FuzzyUpdate::Exist { pattern: of, .. } | FuzzyUpdate::Complete(of) => of == pattern,
            FuzzyUpdate::Changed { .. } => false,
        };
        let all_sent = sync.initial && sync.complete && sync.waiting.is_empty();
        all_sent && !self.sent.values().any(|(_, update)| is_about(update))
    }

    /// Takes the next notification for the client: retries first, then logged changes, then the
    /// names of a synchronization, and last the notice that one is complete. `knowledge_of` says
    /// whether a name exists for this client. Adds the work done to `steps`; at their limit, only
    /// that notice can still follow.
    ///
    /// `None` if there is nothing to send, during a backoff, or with too many unacknowledged
    /// messages.
    pub(super) fn next_update(
        &mut self,
        now: Tick,
        log: &NameLog,
        mut knowledge_of: impl FnMut(&WatchedName) -> ClientKnowledge,
        steps: &mut usize,
    ) -> Option<FuzzyUpdate> {
        if now < self.paused_until || self.sent.len() >= IN_FLIGHT {
            return None;
        }

        while *steps < limits::PUSHES_PER_POLL {
            *steps += 1;
            // Retries, and names that the client must drop. It may have these names already, so a
            // hidden one is reported as absent instead of being skipped.
            if let Some(name) = self.queued_changes.pop_first() {
                let exists = match knowledge_of(&name) {
                    ClientKnowledge::Exists => true,
                    ClientKnowledge::Absent | ClientKnowledge::Hidden => false,
                    ClientKnowledge::Unknown => continue,
                };
                return Some(FuzzyUpdate::Changed { name, exists });
            }

            // Read the next change from the log. A client that is too far behind misses some, but
            // it asks again every 3 minutes.
            if let Some((number, name)) = log.after(self.read).next() {
                self.read = *number;
                if !self.watches_change(*number, name) {
                    continue;
                }
                let exists = match knowledge_of(name) {
                    ClientKnowledge::Exists => true,
                    ClientKnowledge::Absent => false,
                    ClientKnowledge::Hidden | ClientKnowledge::Unknown => continue,
                };
                let name = name.clone();
                return Some(FuzzyUpdate::Changed { name, exists });
            }

            // Continue the answer to a request for all names of a pattern.
            let waiting = self
                .patterns
                .iter_mut()
                .find(|(_, sync)| !sync.waiting.is_empty());
            let Some((pattern, sync)) = waiting else {
                break;
            };
            // Names that no longer exist go to `queued_changes`, so the batch may be empty.
            let names = sync.take_batch(&mut knowledge_of, steps, &mut self.queued_changes);
            if !names.is_empty() {
                sync.batches += 1;
                let batch_number = sync.batches;
                let total_batches = batch_number + sync.waiting.len().div_ceil(BATCH);
                let batch = (batch_number, total_batches);
                return Some(FuzzyUpdate::Exist {
                    pattern: pattern.clone(),
                    names,
                    initial: sync.initial,
                    batch,
                });
            }
        }

        // Tell the client when it has all names of a pattern.
        let ended = self
            .patterns
            .iter()
            .find(|(pattern, sync)| self.needs_completion(pattern, sync));
        ended.map(|(pattern, _)| FuzzyUpdate::Complete(pattern.clone()))
    }

    /// Whether the change of `name` with this `number` in the log needs its own notification.
    /// Changes from before the request for a pattern are part of its synchronization instead.
    fn watches_change(&self, number: u64, name: &WatchedName) -> bool {
        self.patterns
            .iter()
            .any(|(pattern, sync)| sync.requested_at_change < number && pattern.matches(name))
    }

    /// Handles the client's answer to a message. A rejected message is queued again; an ack of the
    /// final message ends the initial synchronization.
    pub(super) fn end_in_flight(
        &mut self,
        now: Tick,
        number: PushNo,
        success: bool,
        settings: &PushSettings,
    ) {
        let Some((_, update)) = self.sent.remove(&number) else {
            return;
        };
        if !success {
            self.fail(now, number, update, settings);
            return;
        }

        self.retry.succeed();
        if let FuzzyUpdate::Complete(pattern) = update
            && let Some(sync) = self.patterns.get_mut(&pattern)
        {
            // The client no longer waits for the end of the synchronization.
            sync.initial = false;
        }
    }

    /// Treats all messages whose ack is overdue as failed, so that they are sent again.
    pub(super) fn fail_overdue(&mut self, now: Tick, settings: &PushSettings) {
        let overdue = self
            .sent
            .extract_if(.., |_, (at, _)| *at + settings.ack_timeout <= now);
        let overdue: Vec<_> = overdue.collect();
        for (number, (_, update)) in overdue {
            self.fail(now, number, update, settings);
        }
    }

    /// Queues the content of a failed message again, and pauses the watcher. Gives up after too
    /// many failures in a row.
    fn fail(&mut self, now: Tick, number: PushNo, update: FuzzyUpdate, settings: &PushSettings) {
        // Messages that were sent together fail together. They count once.
        if now >= self.paused_until {
            match self.retry.fail(settings, number, 0) {
                Some(pause) => self.paused_until = now + pause,
                None => return self.give_up(),
            }
        }
        match update {
            FuzzyUpdate::Exist { pattern, names, .. } => {
                self.queue_differences(&pattern, names, false);
            }
            FuzzyUpdate::Complete(_) => {}
            FuzzyUpdate::Changed { name, .. } => {
                self.queued_changes.insert(name);
            }
        }
    }

    /// Drops all queued and unacknowledged messages. The client catches up when it next asks for
    /// its patterns.
    fn give_up(&mut self) {
        self.queued_changes.clear();
        self.sent.clear();
        for sync in self.patterns.values_mut() {
            *sync = InitialSync::default();
        }
    }
}

impl InitialSync {
    /// The next names for one message. Those that do not exist any more go to `queued_changes`: the
    /// Java SDK only removes a name when it is told of a change.
    fn take_batch(
        &mut self,
        mut knowledge_of: impl FnMut(&WatchedName) -> ClientKnowledge,
        steps: &mut usize,
        queued_changes: &mut BTreeSet<WatchedName>,
    ) -> Vec<WatchedName> {
        let mut names = Vec::new();
        while names.len() < BATCH
            && *steps < limits::PUSHES_PER_POLL
            && let Some(name) = self.waiting.pop_first()
        {
            *steps += 1;
            if knowledge_of(&name) == ClientKnowledge::Exists {
                names.push(name);
            } else {
                queued_changes.insert(name);
            }
        }
        names
    }
}
