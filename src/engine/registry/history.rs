//! The bounded change history, which watchers and encoded lists follow.
//!
//! The history says which instances changed, and not how: a watcher reads them as they are when it gets there. So the history is
//! small, and nothing is kept for a watcher.
//!
//! Each change has the *state hash* after it: the sum of the hashes of all that watchers can see. It is the same on all nodes
//! with the same data. So a watcher that lost its node goes on at another one, if that has been in the same state.

use std::{collections::VecDeque, fmt, str::FromStr, sync::Arc};

use roster_model::{Address, Fingerprint, Instance, ServiceKey, limits};
use thiserror::Error;

use crate::registry::{Publisher, ServiceView, address, commit::ServiceCommit};

/// Identifies a state of all services, or of one. The same data has the same hash on all nodes. Zero if there is nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct StateHash(pub u64);

/// A text is no revision of a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("a revision has 16 hexadecimal digits, as in the events of a watch")]
pub struct RevisionError;

impl fmt::Display for StateHash {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:016x}", self.0)
    }
}

impl FromStr for StateHash {
    type Err = RevisionError;

    fn from_str(text: &str) -> Result<Self, RevisionError> {
        let digits = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let number = u64::from_str_radix(text, 16).ok().filter(|_| digits);
        number.map(Self).ok_or(RevisionError)
    }
}

impl StateHash {
    /// The hash as somebody knows it who needs the same mask to go on from there. A second time this undoes the first.
    pub fn masked(self, mask: u64) -> Self {
        Self(self.0 ^ mask)
    }

    /// Replaces a part.
    fn replace(&mut self, (before, now): (u64, u64)) {
        self.0 = self.0.wrapping_sub(before).wrapping_add(now);
    }
}

/// What changed about a service that lists show.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ServiceDelta {
    /// It appeared, or so much changed that it is read anew.
    Everything,
    /// Lists do not show it any more.
    Gone,
    /// What operators set on it.
    Settings,
    /// The instance with this address.
    Instance(Box<Address>),
    /// The instance with this address at a site that is not in use.
    Reserve(Box<Address>),
    /// Nothing that watchers see now. But it decides what they see later.
    Hidden,
}

/// One change. Changes are counted from 1, over all services.
#[derive(Clone, Debug)]
struct HistoryEntry {
    service: Arc<ServiceKey>,
    changed: ServiceDelta,
    /// The change of the same service before this one. Zero if it is the first.
    before: u64,
    /// The hash of the service before this.
    service_before: StateHash,
    /// The hash of all services after all that changed at the same time.
    all: StateHash,
}

/// The last changes, [`limits::WATCH_HISTORY`] at most.
#[derive(Debug, Default)]
pub(super) struct ChangeHistory {
    marks: VecDeque<HistoryEntry>,
    /// The number of the last change.
    pub(super) last: u64,
    /// The hash of all services.
    pub(super) hash: StateHash,
    /// The hash before the first of these changes.
    first_hash: StateHash,
}

/// Changes after some other one.
#[derive(Debug)]
pub(super) struct HistorySlice {
    /// The services with what changed, in this order.
    pub(super) changed: Vec<(Arc<ServiceKey>, ServiceDelta)>,
    /// The number of the last change that was read.
    pub(super) read: u64,
    /// The hash of all services after it. None if there are more changes.
    pub(super) hash: Option<StateHash>,
}

impl ChangeHistory {
    fn mark(&self, number: u64) -> Option<&HistoryEntry> {
        let first = self.last + 1 - self.marks.len() as u64;
        self.marks.get(usize::try_from(number.checked_sub(first)?).ok()?)
    }

    /// Appends changes of a service that had the hash `service_before`. The hash of all services follows `part`.
    fn append(
        &mut self,
        commit: &mut ServiceCommit<'_>,
        mut service_before: StateHash,
        part: (u64, u64),
        changes: Vec<ServiceDelta>,
    ) {
        self.hash.replace(part);
        for changed in changes {
            // First, or the buffer would double.
            if self.marks.len() == limits::WATCH_HISTORY {
                self.first_hash = self.marks.pop_front().map_or(self.first_hash, |oldest| oldest.all);
            }
            let (service, before) = (commit.key.clone(), commit.view.marked);
            self.marks.push_back(HistoryEntry { service, changed, before, service_before, all: self.hash });
            self.last += 1;
            (commit.view.marked, service_before) = (self.last, commit.view.hash);
        }
    }

    /// The last change after which all services had this hash. None if that was too long ago, or never here.
    pub(super) fn find(&self, hash: StateHash) -> Option<u64> {
        let back = self.marks.iter().rev().position(|mark| mark.all == hash);
        let back = back.or_else(|| (hash == self.first_hash).then_some(self.marks.len()))?;
        Some(self.last - back as u64)
    }

    /// Some changes after one. None if the history has forgotten some of them.
    pub(super) fn after(&self, number: u64, matches: impl Fn(&ServiceKey) -> bool) -> Option<HistorySlice> {
        let forgotten = self.last - self.marks.len() as u64;
        let from = usize::try_from(number.checked_sub(forgotten)?).ok()?;
        let some = self.marks.iter().skip(from).take(limits::WATCHED_AT_ONCE);
        let read = number + some.len() as u64;
        let changed = some.filter(|mark| matches(&mark.service));
        let changed = changed.map(|mark| (mark.service.clone(), mark.changed.clone())).collect();
        Some(HistorySlice { changed, read, hash: (read == self.last).then_some(self.hash) })
    }

    /// The changes of one service from `last` back to `first`, without that. None if the history has forgotten some of them.
    pub(super) fn of_service(&self, first: u64, last: u64) -> Option<Vec<ServiceDelta>> {
        let (mut changed, mut number) = (Vec::new(), last);
        while number > first {
            let mark = self.mark(number)?;
            changed.push(mark.changed.clone());
            if mark.changed == ServiceDelta::Everything || changed.len() > limits::WATCHED_AT_ONCE {
                return Some(vec![ServiceDelta::Everything]);
            }
            number = mark.before;
        }
        Some(changed)
    }

    /// The change after which a service had this hash, which it has no more. `last` is its last change.
    pub(super) fn find_of_service(&self, hash: StateHash, last: u64) -> Option<u64> {
        let mut marks = std::iter::successors(self.mark(last), |mark| self.mark(mark.before));
        marks.find(|mark| mark.service_before == hash).map(|mark| mark.before)
    }
}

impl ServiceCommit<'_> {
    /// A client publishes `now` instead of `before`. The view has it already. `forgotten` is the sum of the hashes of health statuses
    /// that ended with that.
    pub(super) fn note_publisher(&mut self, before: Option<&Publisher>, now: Option<&Publisher>, forgotten: u64) {
        let instances = [before, now].map(|publisher| publisher.map_or(&[][..], Publisher::instances));
        let changes = match before.or(now).filter(|one| !self.view.sites.shows(&one.client.id)) {
            _ if !self.view.listed => Vec::new(),
            Some(hidden) => hidden.instances().iter().map(|one| ServiceDelta::Reserve(address(one).into())).collect(),
            None => self.view.compare(instances[0], instances[1]),
        };
        self.note((hash_publisher(self.key, before).wrapping_add(forgotten), hash_publisher(self.key, now)), changes);
    }

    /// A part of the service changed. `part` is its hash before and now, or zero if it is not there.
    pub(super) fn note(&mut self, part: (u64, u64), changes: Vec<ServiceDelta>) {
        let before = self.view.hash;
        self.view.hash.replace(part);
        if self.view.listed {
            self.history.lock().append(self, before, part, changes);
        }
    }

    /// Lists show the service from now on, or not any more.
    pub(super) fn note_listed(&mut self, listed: bool) {
        let mut hash = Fingerprint::default();
        hash.service(self.key);
        hash.number(u64::from(self.view.ephemeral));
        let (own, before) = (hash.finish(), self.view.hash);
        self.view.listed = listed;
        self.view.hash.replace(if listed { (0, own) } else { (own, 0) });
        let (part, change) = if listed {
            ((0, self.view.hash.0), ServiceDelta::Everything)
        } else {
            ((before.0, 0), ServiceDelta::Gone)
        };
        self.history.lock().append(self, before, part, vec![change]);
    }
}

/// The hash of what a client publishes for a service. Zero if it publishes nothing.
fn hash_publisher(service: &ServiceKey, publisher: Option<&Publisher>) -> u64 {
    let Some(Publisher { client, publication }) = publisher else { return 0 };
    let mut hash = Fingerprint::default();
    hash.service(service);
    hash.text(client.id.as_str());
    hash.number(publication.published.0);
    publication.content.instances().iter().for_each(|instance| hash.instance(instance));
    hash.finish()
}

impl ServiceView {
    /// What changed for watchers when a client publishes `now` instead of `before`. To be called afterwards.
    pub(super) fn compare(&self, before: &[Instance], now: &[Instance]) -> Vec<ServiceDelta> {
        let mut changes = Vec::new();
        for place in 0..before.len().max(now.len()) {
            let (before, now) = (before.get(place), now.get(place));
            // If two clients publish the same address, watchers see the newer one. A new publication also ends a drain.
            let depends_on_time = |instance: &Instance| {
                self.at(instance.address()).nth(1).is_some() || self.override_of(instance).is_some()
            };
            if before == now && !now.is_some_and(depends_on_time) {
                continue;
            }
            let moved = before.map(Instance::address) != now.map(Instance::address);
            let affected = before.filter(|_| moved).into_iter().chain(now);
            changes.extend(affected.map(|instance| ServiceDelta::Instance(Box::new(address(instance)))));
            if changes.len() > limits::WATCHED_AT_ONCE {
                return vec![ServiceDelta::Everything];
            }
        }
        if changes.is_empty() { vec![ServiceDelta::Hidden] } else { changes }
    }
}
