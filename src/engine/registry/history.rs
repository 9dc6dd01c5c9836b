//! The bounded change history, which watchers and encoded lists follow.
//!
//! The history says which instances changed, and not how: a watcher reads them as they are when it
//! gets there. So the history is small, and nothing is kept for a watcher.
//!
//! Each change has the *state hash* after it: the sum of the hashes of all that watchers can see.
//! It is the same on all nodes with the same data. So a watcher that lost its node goes on at
//! another one, if that has been in the same state.

use std::{collections::VecDeque, fmt, str::FromStr, sync::Arc};

use roster_model::{Address, Fingerprint, Instance, ServiceKey, limits};
use thiserror::Error;

use crate::registry::{
    Publisher, ServiceView, address, commit::ServiceCommit, service::instances_of,
};

/// Identifies a state of all services, or of one. The same data has the same hash on all nodes.
/// Zero if there is nothing.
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
    /// XORs the hash with `mask`. Masking twice gives the original hash. Watches use a fingerprint
    /// of the user's permissions as the mask, so that a watcher cannot resume after its permissions
    /// have changed.
    pub fn masked(self, mask: u64) -> Self {
        Self(self.0 ^ mask)
    }

    /// Updates the sum after the hash of one of its parts changed from `before` to `now`.
    fn replace(&mut self, (before, now): (u64, u64)) {
        self.0 = self.0.wrapping_sub(before).wrapping_add(now);
    }
}

/// What changed about a service that lists show.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ServiceDelta {
    /// The service appeared, or so much changed that readers must read all of it again.
    Everything,
    /// The service is no longer listed.
    Gone,
    /// The metadata that operators set on the service.
    Settings,
    /// The instance with this address.
    Instance(Box<Address>),
    /// The instance with this address at a standby site that is not in use.
    Standby(Box<Address>),
    /// A change that watchers cannot see now. It still changes the state hash, because it affects
    /// what they see later.
    Hidden,
}

/// One change. Changes are counted from 1, over all services.
#[derive(Clone, Debug)]
struct HistoryEntry {
    service: Arc<ServiceKey>,
    changed: ServiceDelta,
    /// The change of the same service before this one. Zero if it is the first.
    previous_change: u64,
    /// The hash of the service before this.
    service_hash_before: StateHash,
    /// The hash of all services after all that changed at the same time.
    all_services_hash: StateHash,
}

/// The last changes, [`limits::WATCH_HISTORY`] at most.
#[derive(Debug, Default)]
pub(super) struct ChangeHistory {
    entries: VecDeque<HistoryEntry>,
    /// The number of the last change.
    pub(super) last: u64,
    /// The hash of all services.
    pub(super) hash: StateHash,
    /// The hash before the first of these changes.
    first_hash: StateHash,
}

/// A batch of consecutive changes, as returned by [`ChangeHistory::after`].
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
    /// The change with this number, if it is still in the history.
    fn entry(&self, number: u64) -> Option<&HistoryEntry> {
        let first = self.last + 1 - self.entries.len() as u64;
        self.entries
            .get(usize::try_from(number.checked_sub(first)?).ok()?)
    }

    /// Appends changes of a service whose hash was `service_hash_before`, and drops the oldest
    /// entries if the history is full. `hash_change` is the old and the new hash of what changed;
    /// it updates the hash of all services.
    fn append(
        &mut self,
        commit: &mut ServiceCommit<'_>,
        mut service_hash_before: StateHash,
        hash_change: (u64, u64),
        changes: Vec<ServiceDelta>,
    ) {
        self.hash.replace(hash_change);

        for changed in changes {
            // Remove before adding, or the buffer would double its capacity.
            if self.entries.len() == limits::WATCH_HISTORY
                && let Some(oldest) = self.entries.pop_front()
            {
                self.first_hash = oldest.all_services_hash;
            }

            self.entries.push_back(HistoryEntry {
                service: commit.key.clone(),
                changed,
                previous_change: commit.view.last_change,
                service_hash_before,
                all_services_hash: self.hash,
            });
            self.last += 1;
            commit.view.last_change = self.last;
            // The view already has all the changes, so the further entries get its final hash.
            service_hash_before = commit.view.hash;
        }
    }

    /// The number of the last change after which all services had this hash, so that a watcher can
    /// resume there. `None` if that was too long ago, or if this node was never in that state.
    pub(super) fn find(&self, hash: StateHash) -> Option<u64> {
        let back = self
            .entries
            .iter()
            .rev()
            .position(|entry| entry.all_services_hash == hash);
        let back = back.or_else(|| (hash == self.first_hash).then_some(self.entries.len()))?;
        Some(self.last - back as u64)
    }

    /// The next batch of changes after change `number`, for the services that `matches` accepts.
    /// `None` if the history no longer goes back that far.
    pub(super) fn after(
        &self,
        number: u64,
        matches: impl Fn(&ServiceKey) -> bool,
    ) -> Option<HistorySlice> {
        let forgotten = self.last - self.entries.len() as u64;
        let from = usize::try_from(number.checked_sub(forgotten)?).ok()?;
        let some = self.entries.iter().skip(from).take(limits::WATCHED_AT_ONCE);
        let read = number + some.len() as u64;
        let changed = some.filter(|entry| matches(&entry.service));
        let changed = changed
            .map(|entry| (entry.service.clone(), entry.changed.clone()))
            .collect();
        Some(HistorySlice {
            changed,
            read,
            hash: (read == self.last).then_some(self.hash),
        })
    }

    /// The changes of one service after change `first` up to its change `last`, newest first. Very
    /// many changes collapse into `Everything`. `None` if the history no longer goes back that far.
    pub(super) fn of_service(&self, first: u64, last: u64) -> Option<Vec<ServiceDelta>> {
        let mut changed = Vec::new();
        let mut number = last;
        while number > first {
            let entry = self.entry(number)?;
            changed.push(entry.changed.clone());
            if entry.changed == ServiceDelta::Everything || changed.len() > limits::WATCHED_AT_ONCE
            {
                return Some(vec![ServiceDelta::Everything]);
            }
            number = entry.previous_change;
        }
        Some(changed)
    }

    /// The number of the change after which a service had the earlier state `hash`, so that a
    /// watcher can resume there. The search goes back from `last`, the service's latest change.
    pub(super) fn find_of_service(&self, hash: StateHash, last: u64) -> Option<u64> {
        let mut entries =
            std::iter::successors(self.entry(last), |entry| self.entry(entry.previous_change));
        entries
            .find(|entry| entry.service_hash_before == hash)
            .map(|entry| entry.previous_change)
    }
}

impl ServiceCommit<'_> {
    /// The changes of the service after its change `number`. `Everything` if the history no longer
    /// has them.
    pub(super) fn deltas_since(&self, number: u64) -> Vec<ServiceDelta> {
        let deltas = self
            .history
            .lock()
            .of_service(number, self.view.last_change);
        deltas.unwrap_or_else(|| vec![ServiceDelta::Everything])
    }

    /// Records in the history that a client publishes `new` instead of `old`. Call it after
    /// updating the view. `ended_statuses_hash` is the sum of the hashes of the health statuses
    /// that ended with this change.
    pub(super) fn record_publisher_change(
        &mut self,
        old: Option<&Publisher>,
        new: Option<&Publisher>,
        ended_statuses_hash: u64,
    ) {
        let changes = if !self.view.listed {
            // Watchers do not see an unlisted service.
            Vec::new()
        } else if let Some(publisher) = old.or(new)
            && !self.view.sites.shows(&publisher.client.id)
        {
            // The publication belongs to a standby site that is not in use.
            publisher
                .instances()
                .iter()
                .map(|instance| ServiceDelta::Standby(address(instance).into()))
                .collect()
        } else if let Some((old, new)) = old.zip(new)
            && old.publication.suspected_at != new.publication.suspected_at
        {
            // A suspicion also concerns the instances that have stayed the same.
            let mut changes = self.view.deltas_between(&[], new.instances());
            if old.instances() != new.instances() {
                changes.extend(self.view.deltas_between(old.instances(), &[]));
            }
            changes
        } else {
            self.view
                .deltas_between(instances_of(old), instances_of(new))
        };

        let old_hash = hash_publisher(self.key, old).wrapping_add(ended_statuses_hash);
        let new_hash = hash_publisher(self.key, new);
        self.record_change((old_hash, new_hash), changes);
    }

    /// Updates the state hash of the service, and appends `changes` to the history if the service
    /// is listed. `part` is the old and the new hash of what changed; zero stands for absent.
    pub(super) fn record_change(&mut self, part: (u64, u64), changes: Vec<ServiceDelta>) {
        let before = self.view.hash;
        self.view.hash.replace(part);
        if self.view.listed {
            self.history.lock().append(self, before, part, changes);
        }
    }

    /// Sets whether the service is listed, and records in the history that it appeared or is gone.
    pub(super) fn note_listed(&mut self, listed: bool) {
        let mut hash = Fingerprint::default();
        hash.service(self.key);
        hash.number(u64::from(self.view.ephemeral));
        let own = hash.finish();
        let before = self.view.hash;
        self.view.listed = listed;
        self.view
            .hash
            .replace(if listed { (0, own) } else { (own, 0) });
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
    let Some(Publisher {
        client,
        publication,
    }) = publisher
    else {
        return 0;
    };
    let mut hash = Fingerprint::default();
    hash.service(service);
    hash.text(client.id.as_str());
    hash.number(publication.published.0);
    for instance in publication.content.instances() {
        hash.instance(instance);
    }
    if let Some(suspected_at) = publication.suspected_at {
        hash.number(suspected_at.millis());
    }
    hash.finish()
}

impl ServiceView {
    /// The history entries for a client that replaces its instances: one for each affected address,
    /// `Everything` if there are too many, or `Hidden` if watchers see no difference. Call it after
    /// updating the view.
    pub(super) fn deltas_between(
        &self,
        old_instances: &[Instance],
        new_instances: &[Instance],
    ) -> Vec<ServiceDelta> {
        let mut changes = Vec::new();
        for position in 0..old_instances.len().max(new_instances.len()) {
            match (old_instances.get(position), new_instances.get(position)) {
                (Some(old), Some(new)) => {
                    // Watchers may see a change even for an equal instance: registering it again
                    // ends a drain, or hides another client's instance at the same address.
                    if old == new && !self.depends_on_time(new) {
                        continue;
                    }
                    if old.address() != new.address() {
                        changes.push(ServiceDelta::Instance(Box::new(address(old))));
                    }
                    changes.push(ServiceDelta::Instance(Box::new(address(new))));
                }
                // The instance was removed or added.
                (Some(instance), None) | (None, Some(instance)) => {
                    changes.push(ServiceDelta::Instance(Box::new(address(instance))));
                }
                (None, None) => {}
            }

            if changes.len() > limits::WATCHED_AT_ONCE {
                return vec![ServiceDelta::Everything];
            }
        }

        if changes.is_empty() {
            vec![ServiceDelta::Hidden]
        } else {
            changes
        }
    }

    /// Whether watchers may see a change when an equal instance is published again. If two clients
    /// publish the same address, they see the newer instance. A new publication also ends a drain.
    fn depends_on_time(&self, instance: &Instance) -> bool {
        self.at(instance.address()).nth(1).is_some() || self.override_of(instance).is_some()
    }
}
