//! The cache of encoded instance lists.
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
    wire::EncodedList,
};

/// The encoded hosts of one service for one selection.
#[derive(Clone, Debug)]
pub struct EncodedHosts {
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

impl EncodedHosts {
    pub(super) fn new(count: usize, protected: bool, hosts: Vec<u8>) -> Self {
        let fingerprint = FixedState::with_seed(protected.into()).hash_one(hosts.as_slice());
        Self { bytes: hosts.len(), hosts: hosts.into_boxed_slice().into(), count, protected, fingerprint }
    }

    /// The hosts of a service that does not exist.
    pub fn empty() -> Self {
        Self::new(0, false, b"[]".to_vec())
    }

    /// As a reader gets it.
    pub(crate) fn stamped(self, stamp: Millis, cache: Millis) -> EncodedList {
        let Self { hosts, count, protected, .. } = self;
        EncodedList { hosts, count, stamp, protected, cache }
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

/// A list that its first reader encodes. Others wait for it.
pub(super) type LazyEncoding = Arc<OnceLock<EncodedHosts>>;

#[derive(Debug)]
struct CachedEncoding {
    selection: Selection,
    revision: HybridTime,
    list: LazyEncoding,
    /// What it takes, with the filter that its readers chose.
    bytes: usize,
    used: Tick,
    /// Position in the order of use.
    turn: u64,
}

/// The cache of encoded lists.
#[derive(Debug)]
pub(super) struct Encodings {
    budget: usize,
    bytes: usize,
    turn: u64,
    services: BTreeMap<ServiceNo, Vec<CachedEncoding>>,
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
    ) -> LazyEncoding {
        let all = self.services.entry(service).or_default();
        self.turn += 1;
        let is_full = all.len() >= limits::ENCODINGS_PER_SERVICE;
        match all.iter_mut().find(|cached| cached.selection == *selection) {
            // A slow reader asks for an old list, or the length of this one is all that is kept.
            Some(cached) if cached.revision > revision || cached.is_too_long_to_cache(most) => {
                return LazyEncoding::default();
            }
            Some(cached) if cached.revision == revision => {
                self.order.remove(&cached.turn);
                (cached.turn, cached.used) = (self.turn, now);
                self.order.insert(self.turn, service);
                return cached.list.clone();
            }
            Some(_) => self.take(service, |cached| cached.selection == *selection),
            None if is_full => {
                let oldest = all.iter().map(|cached| cached.turn).min();
                self.take(service, |cached| Some(cached.turn) == oldest);
            }
            None => {}
        }
        let (list, turn) = (LazyEncoding::default(), self.turn);
        let cached =
            CachedEncoding { selection: selection.clone(), revision, list: list.clone(), bytes: 0, used: now, turn };
        self.services.entry(service).or_default().push(cached);
        self.order.insert(turn, service);
        list
    }

    /// Takes note that a list was made, and drops others until all fit. If it can never fit, only its length is kept, so that
    /// whoever cannot take it is told so at little cost.
    pub(super) fn made(
        &mut self,
        service: ServiceNo,
        selection: &Selection,
        revision: HybridTime,
        made: &EncodedHosts,
    ) {
        let mut all = self.services.get_mut(&service).into_iter().flatten();
        let Some(cached) = all.find(|cached| cached.selection == *selection && cached.revision == revision) else {
            return;
        };
        let filter = selection.bytes();
        cached.bytes = filter + made.hosts.len();
        if cached.bytes > self.budget {
            cached.bytes = filter;
            cached.list = Arc::new(EncodedHosts { hosts: Bytes::new(), ..made.clone() }.into());
        }
        self.bytes += cached.bytes;
        while self.bytes > self.budget {
            let Some((turn, service)) = self.order.first_key_value().map(|(turn, service)| (*turn, *service)) else {
                break;
            };
            self.take(service, |cached| cached.turn == turn);
        }
    }

    /// The length of the longest list of a service that was made lately.
    pub(super) fn longest(&self, service: ServiceNo) -> usize {
        let made = self.services.get(&service).into_iter().flatten().filter_map(|cached| cached.list.get());
        made.map(|encoded| encoded.bytes).max().unwrap_or_default()
    }

    /// Drops some of what was not used for a while. Says whether there may be more.
    pub(super) fn expire(&mut self, now: Tick) -> bool {
        for _ in 0..limits::EXPIRED_PER_POLL {
            let Some((turn, service)) = self.order.first_key_value().map(|(turn, service)| (*turn, *service)) else {
                return false;
            };
            let is_idle =
                |cached: &CachedEncoding| cached.turn == turn && now.since(cached.used) >= limits::ENCODING_IDLE_MILLIS;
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

    fn take(&mut self, service: ServiceNo, matches: impl Fn(&CachedEncoding) -> bool) {
        let Some(all) = self.services.get_mut(&service) else { return };
        for cached in all.extract_if(.., |cached| matches(cached)) {
            self.bytes -= cached.bytes;
            self.order.remove(&cached.turn);
        }
        if all.is_empty() {
            self.services.remove(&service);
        }
    }

    /// Panics when the books do not balance.
    pub(super) fn assert_invariants(&self) {
        let cached = || self.services.values().flatten();
        assert_eq!(self.bytes, cached().map(|cached| cached.bytes).sum::<usize>(), "bytes are counted");
        assert!(self.bytes <= self.budget, "the budget holds");
        assert_eq!(self.order.len(), cached().count(), "each encoding has one turn");
        assert!(self.services.values().all(|all| !all.is_empty() && all.len() <= limits::ENCODINGS_PER_SERVICE));
    }
}

impl CachedEncoding {
    /// Whether a reader that takes `most` bytes needs more than what is kept.
    fn is_too_long_to_cache(&self, most: usize) -> bool {
        self.list.get().is_some_and(|list| list.hosts.is_empty() && list.bytes <= most)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asks for a list of `size` bytes. Says whether it had to be made.
    fn read(
        cached: &mut Encodings,
        now: u64,
        service: usize,
        selection: &Selection,
        revision: u64,
        size: usize,
    ) -> bool {
        let (service, revision) = (ServiceNo::of(service), HybridTime(revision));
        let list = cached.get(Tick(now), service, selection, revision, usize::MAX);
        let is_new = list.get().is_none();
        let made = list.get_or_init(|| EncodedHosts::new(0, false, vec![b' '; size]));
        assert_eq!(made.hosts.len(), size, "never another list");
        if is_new {
            cached.made(service, selection, revision, made);
        }
        cached.assert_invariants();
        is_new
    }

    #[test]
    fn a_list_is_made_once_for_each_revision() {
        let mut cached = Encodings::new(1_000);
        assert!(read(&mut cached, 0, 1, &Selection::default(), 1, 10));
        assert!(!read(&mut cached, 0, 1, &Selection::default(), 1, 10));
        assert!(read(&mut cached, 0, 1, &Selection::default(), 2, 20));
        assert!(read(&mut cached, 0, 1, &Selection::default(), 1, 10), "a slow reader gets what it asked for");
        assert!(!read(&mut cached, 0, 1, &Selection::default(), 2, 20), "and does not replace the newer one");
        assert_eq!(cached.bytes(), 20);
    }

    #[test]
    fn beyond_the_budget_the_one_used_longest_ago_goes() {
        let mut cached = Encodings::new(100);
        read(&mut cached, 0, 1, &Selection::default(), 1, 40);
        read(&mut cached, 0, 2, &Selection::default(), 1, 40);
        assert!(!read(&mut cached, 1, 1, &Selection::default(), 1, 40));
        read(&mut cached, 2, 3, &Selection::default(), 1, 40);
        assert!(!read(&mut cached, 3, 1, &Selection::default(), 1, 40));
        assert!(read(&mut cached, 3, 2, &Selection::default(), 1, 10));
        assert!(read(&mut cached, 4, 4, &Selection::default(), 1, 101));
        assert!(read(&mut cached, 4, 4, &Selection::default(), 1, 101), "what never fits is made again");
        assert_eq!(cached.bytes(), 90, "and drives nothing out");
        let known = cached.get(Tick(4), ServiceNo::of(4), &Selection::default(), HybridTime(1), 100);
        let known = known.get().cloned().expect("its length");
        assert_eq!(known.within(100).map(drop), Err(ListTooLongError { bytes: 101 }));
    }

    #[test]
    fn clients_cannot_grow_one_service_by_asking_for_many_clusters() {
        let mut cached = Encodings::new(1_000_000);
        let of =
            |n: u64| Selection { filter: crate::model::ClusterFilter::parse(&format!("c{n}")), ..Selection::default() };
        for n in 0..100 {
            read(&mut cached, n, 1, &of(n), 1, 10);
        }
        assert_eq!(cached.bytes(), (10 + of(99).bytes()) * limits::ENCODINGS_PER_SERVICE);
        assert!(!read(&mut cached, 100, 1, &of(99), 1, 10));
    }

    #[test]
    fn unread_ones_expire() {
        let mut cached = Encodings::new(1_000);
        read(&mut cached, 0, 1, &Selection::default(), 1, 10);
        read(&mut cached, 0, 2, &Selection::default(), 1, 10);
        read(&mut cached, 5_000, 2, &Selection::default(), 1, 10);
        assert!(!cached.expire(Tick(9_999)) && cached.bytes() == 20);
        assert!(!cached.expire(Tick(10_000)) && cached.bytes() == 10);
        cached.forget(ServiceNo::of(2));
        assert_eq!(cached.bytes(), 0);
        cached.assert_invariants();
    }
}
