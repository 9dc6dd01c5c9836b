//! Encoded lists, kept while somebody reads them.
//!
//! One encoding serves all subscribers and readers of a selection until the service changes. All encodings share a budget.
//! When it is full, those that were not used for longest go first.

use std::{
    collections::BTreeMap,
    hash::BuildHasher as _,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use foldhash::quality::FixedState;
use thiserror::Error;

use crate::{
    engine::registry::{Selection, ServiceNo},
    model::{HybridTime, Millis, Tick, limits},
    wire::List,
};

/// The encoded hosts of one service for one selection.
#[derive(Clone, Debug)]
pub struct Encoded {
    /// A JSON array.
    pub hosts: Bytes,
    /// How many hosts are in it.
    pub count: usize,
    /// Whether protection made all of them look healthy.
    pub protected: bool,
    /// Equal for equal content: a subscriber that has acknowledged it need not be sent it again.
    pub fingerprint: u64,
    /// Length of the hosts, also where only that is kept.
    bytes: usize,
}

impl Encoded {
    pub(super) fn new(count: usize, protected: bool, hosts: Vec<u8>) -> Self {
        let fingerprint = FixedState::with_seed(protected.into()).hash_one(hosts.as_slice());
        Self { bytes: hosts.len(), hosts: hosts.into_boxed_slice().into(), count, protected, fingerprint }
    }

    /// The hosts of a service that does not exist.
    pub fn empty() -> Self {
        Self::new(0, false, b"[]".to_vec())
    }

    /// As a reader gets it.
    pub fn stamped(self, stamp: Millis, cache: Millis) -> List {
        let Self { hosts, count, protected, .. } = self;
        List { hosts, count, stamp, protected, cache }
    }

    /// The same, unless the array is longer than `most` bytes.
    pub(super) fn within(self, most: usize) -> Result<Self, ListTooLongError> {
        if self.bytes > most { Err(ListTooLongError { bytes: self.bytes }) } else { Ok(self) }
    }
}

/// The list is longer than its reader can take.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "the list takes {bytes} bytes, which is more than this client reads; ask for some clusters, or split the service"
)]
pub struct ListTooLongError {
    /// The length of its hosts, in bytes.
    pub bytes: usize,
}

/// A list that is made by the first who asks for it. Others wait for it.
pub(super) type Making = Arc<OnceLock<Encoded>>;

#[derive(Debug)]
struct Kept {
    selection: Selection,
    revision: HybridTime,
    list: Making,
    /// What it takes, with the filter that its readers chose.
    bytes: usize,
    used: Tick,
    /// Position in the order of use.
    turn: u64,
}

/// All encodings that are kept.
#[derive(Debug)]
pub(super) struct Encodings {
    budget: usize,
    bytes: usize,
    turn: u64,
    services: BTreeMap<ServiceNo, Vec<Kept>>,
    /// By turn of last use.
    order: BTreeMap<u64, ServiceNo>,
}

impl Encodings {
    pub(super) fn new(budget: usize) -> Self {
        Self { budget, bytes: 0, turn: 0, services: BTreeMap::new(), order: BTreeMap::new() }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The list of a service at a revision, for a reader that takes `most` bytes.
    pub(super) fn get(
        &mut self,
        now: Tick,
        service: ServiceNo,
        selection: &Selection,
        revision: HybridTime,
        most: usize,
    ) -> Making {
        let all = self.services.entry(service).or_default();
        self.turn += 1;
        let is_full = all.len() >= limits::ENCODINGS_PER_SERVICE;
        match all.iter_mut().find(|kept| kept.selection == *selection) {
            // A slow reader asks for an old list, or the length of this one is all that is kept.
            Some(kept) if kept.revision > revision || kept.is_too_long_to_keep(most) => return Making::default(),
            Some(kept) if kept.revision == revision => {
                self.order.remove(&kept.turn);
                (kept.turn, kept.used) = (self.turn, now);
                self.order.insert(self.turn, service);
                return kept.list.clone();
            }
            Some(_) => self.take(service, |kept| kept.selection == *selection),
            None if is_full => {
                let oldest = all.iter().map(|kept| kept.turn).min();
                self.take(service, |kept| Some(kept.turn) == oldest);
            }
            None => {}
        }
        let (list, turn) = (Making::default(), self.turn);
        let kept = Kept { selection: selection.clone(), revision, list: list.clone(), bytes: 0, used: now, turn };
        self.services.entry(service).or_default().push(kept);
        self.order.insert(turn, service);
        list
    }

    /// Takes note that a list was made, and drops others until all fit. If it can never fit, only its length is kept, so that
    /// whoever cannot take it is told so at little cost.
    pub(super) fn made(&mut self, service: ServiceNo, selection: &Selection, revision: HybridTime, made: &Encoded) {
        let mut all = self.services.get_mut(&service).into_iter().flatten();
        let Some(kept) = all.find(|kept| kept.selection == *selection && kept.revision == revision) else { return };
        let filter = selection.bytes();
        kept.bytes = filter + made.hosts.len();
        if kept.bytes > self.budget {
            kept.bytes = filter;
            kept.list = Arc::new(Encoded { hosts: Bytes::new(), ..made.clone() }.into());
        }
        self.bytes += kept.bytes;
        while self.bytes > self.budget {
            let Some((turn, service)) = self.order.first_key_value().map(|(turn, service)| (*turn, *service)) else {
                break;
            };
            self.take(service, |kept| kept.turn == turn);
        }
    }

    /// The length of the longest list of a service that was made lately.
    pub(super) fn longest(&self, service: ServiceNo) -> usize {
        let made = self.services.get(&service).into_iter().flatten().filter_map(|kept| kept.list.get());
        made.map(|encoded| encoded.bytes).max().unwrap_or_default()
    }

    /// Drops some of what was not used for a while. Says whether there may be more.
    pub(super) fn expire(&mut self, now: Tick) -> bool {
        for _ in 0..limits::EXPIRED_PER_POLL {
            let Some((turn, service)) = self.order.first_key_value().map(|(turn, service)| (*turn, *service)) else {
                return false;
            };
            let is_idle = |kept: &Kept| kept.turn == turn && now.since(kept.used) >= limits::ENCODING_IDLE_MILLIS;
            if !self.services[&service].iter().any(is_idle) {
                return false;
            }
            self.take(service, is_idle);
        }
        true
    }

    /// Drops all of a service.
    pub(super) fn forget(&mut self, service: ServiceNo) {
        self.take(service, |_| true);
    }

    fn take(&mut self, service: ServiceNo, matches: impl Fn(&Kept) -> bool) {
        let Some(all) = self.services.get_mut(&service) else { return };
        for kept in all.extract_if(.., |kept| matches(kept)) {
            self.bytes -= kept.bytes;
            self.order.remove(&kept.turn);
        }
        if all.is_empty() {
            self.services.remove(&service);
        }
    }

    /// Panics when the books do not balance.
    pub(super) fn check(&self) {
        let kept = || self.services.values().flatten();
        assert_eq!(self.bytes, kept().map(|kept| kept.bytes).sum::<usize>(), "bytes are counted");
        assert!(self.bytes <= self.budget, "the budget holds");
        assert_eq!(self.order.len(), kept().count(), "each encoding has one turn");
        assert!(self.services.values().all(|all| !all.is_empty() && all.len() <= limits::ENCODINGS_PER_SERVICE));
    }
}

impl Kept {
    /// Whether a reader that takes `most` bytes needs more than what is kept.
    fn is_too_long_to_keep(&self, most: usize) -> bool {
        self.list.get().is_some_and(|list| list.hosts.is_empty() && list.bytes <= most)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asks for a list of `size` bytes. Says whether it had to be made.
    fn read(kept: &mut Encodings, now: u64, service: usize, selection: &Selection, revision: u64, size: usize) -> bool {
        let (service, revision) = (ServiceNo::of(service), HybridTime(revision));
        let list = kept.get(Tick(now), service, selection, revision, usize::MAX);
        let is_new = list.get().is_none();
        let made = list.get_or_init(|| Encoded::new(0, false, vec![b' '; size]));
        assert_eq!(made.hosts.len(), size, "never another list");
        if is_new {
            kept.made(service, selection, revision, made);
        }
        kept.check();
        is_new
    }

    #[test]
    fn a_list_is_made_once_for_each_revision() {
        let mut kept = Encodings::new(1_000);
        assert!(read(&mut kept, 0, 1, &Selection::default(), 1, 10));
        assert!(!read(&mut kept, 0, 1, &Selection::default(), 1, 10));
        assert!(read(&mut kept, 0, 1, &Selection::default(), 2, 20));
        assert!(read(&mut kept, 0, 1, &Selection::default(), 1, 10), "a slow reader gets what it asked for");
        assert!(!read(&mut kept, 0, 1, &Selection::default(), 2, 20), "and does not replace the newer one");
        assert_eq!(kept.bytes(), 20);
    }

    #[test]
    fn beyond_the_budget_the_one_used_longest_ago_goes() {
        let mut kept = Encodings::new(100);
        read(&mut kept, 0, 1, &Selection::default(), 1, 40);
        read(&mut kept, 0, 2, &Selection::default(), 1, 40);
        assert!(!read(&mut kept, 1, 1, &Selection::default(), 1, 40));
        read(&mut kept, 2, 3, &Selection::default(), 1, 40);
        assert!(!read(&mut kept, 3, 1, &Selection::default(), 1, 40));
        assert!(read(&mut kept, 3, 2, &Selection::default(), 1, 10));
        assert!(read(&mut kept, 4, 4, &Selection::default(), 1, 101));
        assert!(read(&mut kept, 4, 4, &Selection::default(), 1, 101), "what never fits is made again");
        assert_eq!(kept.bytes(), 90, "and drives nothing out");
        let known = kept.get(Tick(4), ServiceNo::of(4), &Selection::default(), HybridTime(1), 100);
        let known = known.get().cloned().expect("its length");
        assert_eq!(known.within(100).map(drop), Err(ListTooLongError { bytes: 101 }));
    }

    #[test]
    fn clients_cannot_grow_one_service_by_asking_for_many_clusters() {
        let mut kept = Encodings::new(1_000_000);
        let of =
            |n: u64| Selection { filter: crate::model::ClusterFilter::parse(&format!("c{n}")), ..Selection::default() };
        for n in 0..100 {
            read(&mut kept, n, 1, &of(n), 1, 10);
        }
        assert_eq!(kept.bytes(), (10 + of(99).bytes()) * limits::ENCODINGS_PER_SERVICE);
        assert!(!read(&mut kept, 100, 1, &of(99), 1, 10));
    }

    #[test]
    fn unread_ones_expire() {
        let mut kept = Encodings::new(1_000);
        read(&mut kept, 0, 1, &Selection::default(), 1, 10);
        read(&mut kept, 0, 2, &Selection::default(), 1, 10);
        read(&mut kept, 5_000, 2, &Selection::default(), 1, 10);
        assert!(!kept.expire(Tick(9_999)) && kept.bytes() == 20);
        assert!(!kept.expire(Tick(10_000)) && kept.bytes() == 10);
        kept.forget(ServiceNo::of(2));
        assert_eq!(kept.bytes(), 0);
        kept.check();
    }
}
