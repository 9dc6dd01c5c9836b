//! What a migration has to read next. Each item waits at most once, and is read by one reader at a
//! time.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque, btree_map::Entry},
    fmt,
    sync::Arc,
};

use compact_str::CompactString;
use roster_model::{ConfigKey, ServiceKey, Tick};

use crate::nacos::catalog::{InstanceCounts, PushDigest};

/// Failed reads after which an item no longer holds up the end of the first copy.
const ATTEMPTS: u32 = 4;

/// What is read and compared as a whole.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SourceItem {
    Namespaces,
    Accounts,
    Service(Arc<ServiceKey>),
    Config(ConfigKey),
}

impl fmt::Display for SourceItem {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Namespaces => out.write_str("namespaces"),
            Self::Accounts => out.write_str("accounts"),
            Self::Service(key) => {
                write!(out, "service {}:{}:{}", key.namespace, key.group, key.name)
            }
            Self::Config(key) => write!(out, "config {key}"),
        }
    }
}

/// What the lists of Nacos say about an item.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ItemSummary {
    pub(super) counts: InstanceCounts,
    pub(super) md5: CompactString,
}

/// Items, each with its summary if the lists of Nacos have it.
pub(super) type SourceListing = BTreeMap<SourceItem, Option<ItemSummary>>;

/// What the queue knows about one item.
#[derive(Clone, Debug, Default)]
pub(super) struct ItemState {
    pub(super) summary: Option<ItemSummary>,
    /// Whether Nacos announces its changes.
    pub(super) is_subscribed: bool,
    /// Since when a change waits.
    pub(super) announced_at: Option<Tick>,
    /// Whether neither side names it any more. It is forgotten after a read that leaves it
    /// unsubscribed.
    pub(super) is_obsolete: bool,
    /// What the last read has found.
    digest: Option<PushDigest>,
    was_pushed: bool,
    /// The first push, if it came during a read.
    push_during_read: Option<(PushDigest, Tick)>,
    is_due: bool,
    is_being_read: bool,
    failures: u32,
}

impl ItemState {
    /// Records a push, and returns whether the service must be queued for it now. Only the first
    /// push can be ignored, because it answers the subscription and need not mean a change.
    fn note_push(&mut self, digest: Option<PushDigest>, now: Tick) -> bool {
        let is_first = !self.was_pushed;
        self.was_pushed = true;

        match digest {
            Some(pushed) if is_first && self.is_being_read => {
                // `note_read` compares the push when the read ends.
                self.push_during_read = Some((pushed, now));
                false
            }
            Some(pushed) if is_first => self.digest != Some(pushed),
            _ => true,
        }
    }

    /// Records the end of a read, and counts the failures in a row.
    fn note_read(&mut self, outcome: ReadOutcome) {
        self.is_being_read = false;
        self.is_subscribed = outcome.is_subscribed;
        self.digest = outcome.digest;

        // A push during the read is a change, unless the read has found the same instances.
        if let Some((pushed, at)) = self.push_during_read.take()
            && Some(pushed) != outcome.digest
        {
            self.is_due = true;
            self.announced_at = Some(at);
        }

        self.failures = if outcome.has_failed {
            self.failures.saturating_add(1)
        } else {
            0
        };
    }
}

/// How the read of an item has ended.
#[derive(Clone, Copy)]
pub(super) struct ReadOutcome {
    /// The hash of the instances that were read, for a service.
    pub(super) digest: Option<PushDigest>,
    /// Whether Nacos announces the changes of the item from now on.
    pub(super) is_subscribed: bool,
    pub(super) has_failed: bool,
}

/// All known items, and the order in which the due items are read.
#[derive(Default)]
pub(super) struct ReadQueue {
    items: BTreeMap<SourceItem, ItemState>,
    /// The namespaces of the services with a group and a name, because a push does not name its
    /// namespace.
    namesakes: BTreeMap<(CompactString, CompactString), BTreeSet<SourceItem>>,
    /// Items with a change, in the order of their arrival.
    urgent: VecDeque<SourceItem>,
    /// All other due items. Services come before configs.
    backlog: BTreeSet<SourceItem>,
    unread: BTreeSet<SourceItem>,
    /// Items that have failed [`ATTEMPTS`] times in a row.
    pub(super) failing: BTreeSet<SourceItem>,
}

impl ReadQueue {
    /// `(done, all)` for the first copy. An item is done when it was read once, or has failed
    /// [`ATTEMPTS`] times.
    pub(super) fn progress(&self) -> (usize, usize) {
        (self.items.len() - self.unread.len(), self.items.len())
    }

    /// All items that the queue knows, whether or not they wait for a read.
    pub(super) fn items(&self) -> Vec<SourceItem> {
        self.items.keys().cloned().collect()
    }

    /// Whether the queue knows the item. It need not be waiting for a read.
    pub(super) fn contains(&self, item: &SourceItem) -> bool {
        self.items.contains_key(item)
    }

    /// Whether the backlog is empty, so that the resync may add its next item. Urgent and running
    /// reads do not count.
    pub(super) fn is_idle(&self) -> bool {
        self.backlog.is_empty()
    }

    /// Queues an item for reading, at most once, and returns its state. With `announced_at`, the
    /// time of a notice, it goes before the backlog. An item that is being read is queued when
    /// that read ends.
    pub(super) fn add(&mut self, item: &SourceItem, announced_at: Option<Tick>) -> &mut ItemState {
        let state = match self.items.entry(item.clone()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                if let SourceItem::Service(key) = item {
                    // Index the service by group and name, because a push has no namespace.
                    let names = (key.group.clone(), key.name.clone());
                    self.namesakes
                        .entry(names)
                        .or_default()
                        .insert(item.clone());
                }
                self.unread.insert(item.clone());
                entry.insert(ItemState::default())
            }
        };

        // A notice promotes an item from the backlog, but an urgent item keeps its place.
        let is_already_urgent = state.announced_at.is_some();
        if !state.is_being_read && !is_already_urgent {
            if announced_at.is_some() {
                self.backlog.remove(item);
                self.urgent.push_back(item.clone());
            } else {
                self.backlog.insert(item.clone());
            }
        }

        state.is_due = true;
        // Keep the time of the earliest change, because the reported delay counts from it.
        state.announced_at = state.announced_at.or(announced_at);
        state
    }

    /// Queues the services with this group and name after a push, in all namespaces. The first push
    /// of a service only answers the subscription, and is ignored if `digest` matches what was
    /// read. Otherwise the first copy would read each service twice.
    pub(super) fn on_push(
        &mut self,
        names: &(CompactString, CompactString),
        digest: Option<PushDigest>,
        now: Tick,
    ) {
        for item in self.namesakes.get(names).cloned().unwrap_or_default() {
            let Some(state) = self.items.get_mut(&item) else {
                continue;
            };
            let needs_read = state.note_push(digest, now);
            if needs_read {
                self.add(&item, Some(now));
            }
        }
    }

    /// Compares a new listing of both sides with the known items, and queues the items that are
    /// new, changed or gone, or whose last read has failed.
    pub(super) fn on_listing(&mut self, listing: SourceListing) {
        let gone: Vec<SourceItem> = self
            .items
            .keys()
            .filter(|item| !listing.contains_key(item))
            .cloned()
            .collect();
        // An item that is gone gets one last read, which also ends its subscription.
        for item in gone {
            self.add(&item, None).is_obsolete = true;
        }

        for (item, summary) in listing {
            let needs_read = match self.items.get(&item) {
                Some(state) => state.summary != summary || state.failures > 0 || state.is_obsolete,
                // The item is new.
                None => true,
            };
            if needs_read {
                let state = self.add(&item, None);
                state.summary = summary;
                state.is_obsolete = false;
            }
        }
    }

    /// Takes the next item to read, urgent items first, and marks it as running until
    /// [`Self::finish_read`]. Also returns its previous state.
    pub(super) fn begin(&mut self, urgent_only: bool) -> Option<(SourceItem, ItemState)> {
        let item = self.urgent.pop_front().or_else(|| {
            if urgent_only {
                None
            } else {
                self.backlog.pop_first()
            }
        })?;
        let state = self.items.get_mut(&item)?;
        let before = state.clone();
        state.is_being_read = true;
        state.is_due = false;
        state.announced_at = None;
        Some((item, before))
    }

    /// Records the outcome of a read. Queues the item again if it has changed meanwhile or has
    /// failed for the first time. Otherwise forgets an obsolete item, unless it is still
    /// subscribed.
    ///
    /// After [`ATTEMPTS`] failures in a row, the item no longer holds up the first copy. It is then
    /// in `failing` until a read succeeds or finds it obsolete.
    pub(super) fn finish_read(&mut self, item: &SourceItem, outcome: ReadOutcome) {
        let Some(state) = self.items.get_mut(item) else {
            return;
        };
        state.note_read(outcome);

        // An item that keeps failing counts as read, or the first copy would never be complete.
        let keeps_failing = state.failures >= ATTEMPTS;
        if !outcome.has_failed || keeps_failing {
            self.unread.remove(item);
        }
        if keeps_failing && !state.is_obsolete {
            self.failing.insert(item.clone());
        } else {
            self.failing.remove(item);
        }

        // The first retry does not wait for the next list, which may be a minute away.
        let is_first_failure = state.failures == 1;
        let was_queued_during_read = state.is_due;
        if was_queued_during_read || is_first_failure {
            // Take the time out, or `add` would assume that the item is in `urgent` already.
            let announced_at = state.announced_at.take();
            self.add(item, announced_at);
        } else if state.is_obsolete && !state.is_subscribed {
            self.forget(item);
        }
    }

    /// Removes an item that neither side has any more.
    fn forget(&mut self, item: &SourceItem) {
        self.items.remove(item);
        self.unread.remove(item);

        let SourceItem::Service(key) = item else {
            return;
        };
        let names = (key.group.clone(), key.name.clone());
        if let Some(namesakes) = self.namesakes.get_mut(&names) {
            namesakes.remove(item);
            if namesakes.is_empty() {
                self.namesakes.remove(&names);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_first_push_of_what_was_read_causes_no_read() {
        let item = SourceItem::Service(Arc::new(
            ServiceKey::new("public", "shop", "orders").expect("a legal name"),
        ));
        let [same, other] = [1, 2]
            .map(|weight| Some(PushDigest::default().with_instances(&[json!({"weight": weight})])));
        for pushes in [vec![same], vec![other], vec![None], vec![same, same]] {
            for early in 0..=pushes.len() {
                let (mut queue, names) = (ReadQueue::default(), ("shop".into(), "orders".into()));
                queue.add(&item, None);
                assert!(queue.begin(false).is_some());
                pushes[..early]
                    .iter()
                    .for_each(|digest| queue.on_push(&names, *digest, Tick::default()));
                let outcome = ReadOutcome {
                    digest: same,
                    is_subscribed: true,
                    has_failed: false,
                };
                queue.finish_read(&item, outcome);
                pushes[early..]
                    .iter()
                    .for_each(|digest| queue.on_push(&names, *digest, Tick::default()));
                assert_eq!(
                    queue.begin(true).is_none(),
                    pushes == [same],
                    "{pushes:?}, {early} during the read"
                );
            }
        }
    }
}
