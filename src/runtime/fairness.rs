//! Fair limits: one source address or user cannot use up what the others need.
//!
//! - [`FairLimit`] bounds concurrent work, and evicts the oldest work of the largest source.
//! - [`Quota`] shares an amount, such as memory. [`FairQueue`] serves parties in turn.
//! - [`LogLimit`] bounds the log lines that a source can cause.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    hash::{BuildHasher, Hash},
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
    time::Duration,
};

use compact_str::CompactString;
use parking_lot::Mutex;
use tokio::{
    sync::{Mutex as AsyncMutex, OwnedMutexGuard},
    time::Instant,
};
use tokio_util::sync::{CancellationToken, DropGuard};

/// An IPv4 address or an IPv6 /64 network, because one machine can have all addresses of that. The default is an unknown one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Source(Option<IpAddr>);

impl From<IpAddr> for Source {
    fn from(ip: IpAddr) -> Self {
        Self(Some(match ip.to_canonical() {
            IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
            ip => ip,
        }))
    }
}

/// Limits work in progress. New work never waits: the source that has most loses its oldest.
pub(crate) struct FairLimit {
    most: usize,
    running: Mutex<RunningWork>,
}

/// The work of one source by its number. Dropping a guard cancels the work.
type Work = BTreeMap<u64, DropGuard>;

#[derive(Default)]
struct RunningWork {
    by_source: BTreeMap<Source, Work>,
    /// How much each source has, and its oldest work. The last one loses next.
    order: BTreeSet<(usize, Reverse<u64>, Source)>,
    count: usize,
    last_number: u64,
}

impl RunningWork {
    fn change<T>(&mut self, source: Source, change: impl FnOnce(&mut Work) -> T) {
        let place = |work: &Work| work.keys().next().map(|oldest| (work.len(), Reverse(*oldest), source));
        let mut work = self.by_source.remove(&source).unwrap_or_default();
        if let Some(place) = place(&work) {
            self.order.remove(&place);
            self.count -= work.len();
        }
        change(&mut work);
        if let Some(place) = place(&work) {
            self.order.insert(place);
            self.count += work.len();
            self.by_source.insert(source, work);
        }
    }
}

/// Counts until it is dropped.
struct Permit<'a> {
    limit: &'a FairLimit,
    source: Source,
    number: u64,
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.limit.running.lock().change(self.source, |work| work.remove(&self.number));
    }
}

impl FairLimit {
    /// Allows `most` at the same time.
    pub(crate) fn new(most: usize) -> Self {
        Self { most, running: Mutex::default() }
    }

    /// Does work for a source. None if it had to make room for other work.
    pub(crate) async fn run<T>(&self, source: Source, work: impl Future<Output = T>) -> Option<T> {
        let evicted = CancellationToken::new();
        let _permit = self.acquire(source, evicted.clone().drop_guard());
        evicted.run_until_cancelled(work).await
    }

    fn acquire(&self, source: Source, guard: DropGuard) -> Permit<'_> {
        let mut running = self.running.lock();
        running.last_number += 1;
        let number = running.last_number;
        running.change(source, |work| work.insert(number, guard));
        if running.count > self.most
            && let Some(&(_, _, largest)) = running.order.last()
        {
            running.change(largest, Work::pop_first);
        }
        Permit { limit: self, source, number }
    }
}

/// Each problem of a source is logged once in this time.
const REPEAT: Duration = Duration::from_secs(3_600);
/// The most sources whose problems are logged in that time.
const LOGGED_SOURCES: usize = 1_000;
/// The most problems of each.
const LOGGED_PROBLEMS: usize = 16;

/// Limits how often problems of callers are logged.
#[derive(Default)]
pub(crate) struct LogLimit(Mutex<LoggedProblems>);

#[derive(Default)]
struct LoggedProblems {
    since: Option<Instant>,
    problems: HashMap<Source, HashSet<u64>>,
}

impl LogLimit {
    /// Whether to log a problem now.
    pub(crate) fn allows(&self, source: Source, problem: impl Hash) -> bool {
        let LoggedProblems { since, problems } = &mut *self.0.lock();
        if since.is_none_or(|since| since.elapsed() >= REPEAT) {
            problems.clear();
            *since = Some(Instant::now());
        }
        if problems.len() >= LOGGED_SOURCES && !problems.contains_key(&source) {
            return false;
        }
        let problem = problems.hasher().hash_one(problem);
        let logged = problems.entry(source).or_default();
        logged.len() < LOGGED_PROBLEMS && logged.insert(problem)
    }
}

/// Who is charged for a resource.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Party {
    /// A caller at this address that has not logged in, although the node needs logins.
    Anonymous(Source),
    /// A caller at this address, where no login is needed.
    Address(Source),
    /// A user, at any address.
    User(CompactString),
}

/// An amount that parties share. Each may hold three quarters of what the others leave, so there is room for the next one
/// (dynamic thresholds, Choudhury and Hahne 1998).
#[derive(Debug)]
pub(crate) struct Quota {
    capacity: usize,
    usage: Mutex<QuotaUsage>,
}

#[derive(Debug, Default)]
struct QuotaUsage {
    total: usize,
    by_party: HashMap<Party, usize>,
}

/// A part of a [`Quota`]. Dropping it gives it back.
#[derive(Debug)]
pub(crate) struct Share {
    quota: Arc<Quota>,
    party: Party,
    amount: usize,
}

impl Quota {
    /// A quota of which nothing is taken.
    pub(crate) fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self { capacity, usage: Mutex::default() })
    }

    /// The most that a party may hold while the others hold this much.
    pub(super) fn limit(&self, others: usize) -> usize {
        let left = self.capacity - others;
        left - left / 4
    }

    /// Takes an amount. `None` if the party would hold too much.
    pub(crate) fn take(self: &Arc<Self>, party: Party, amount: usize) -> Option<Share> {
        let mut share = Share { quota: self.clone(), party, amount: 0 };
        share.resize(amount).then_some(share)
    }
}

impl Share {
    /// Changes the amount. Returns false and changes nothing if the party would hold too much.
    pub(super) fn resize(&mut self, amount: usize) -> bool {
        let mut usage = self.quota.usage.lock();
        let before = usage.by_party.get(&self.party).copied().unwrap_or_default();
        let (others, after) = (usage.total - before, (before - self.amount).saturating_add(amount));
        if after > before && after > self.quota.limit(others) {
            return false;
        }
        (usage.total, self.amount) = (others + after, amount);
        match after {
            0 => usage.by_party.remove(&self.party),
            _ => usage.by_party.insert(self.party.clone(), after),
        };
        true
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.resize(0);
    }
}

/// A lock for each key. It takes memory only while somebody holds it or waits for it.
pub(crate) struct KeyedLock<K>(Mutex<HashMap<K, CountedLock>>);

/// A lock, and the number of its guards.
type CountedLock = (Arc<AsyncMutex<()>>, usize);

/// Holds the lock of a key, or waits for it.
pub(crate) struct KeyGuard<'a, K: Eq + Hash> {
    locks: &'a KeyedLock<K>,
    key: K,
    held: Option<OwnedMutexGuard<()>>,
}

impl<K> Default for KeyedLock<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Clone + Eq + Hash> KeyedLock<K> {
    /// Waits until those who came before with this key are done.
    pub(crate) async fn lock(&self, key: K) -> KeyGuard<'_, K> {
        let lock = {
            let mut all = self.0.lock();
            let (lock, guards) = all.entry(key.clone()).or_default();
            *guards += 1;
            lock.clone()
        };
        let mut guard = KeyGuard { locks: self, key, held: None };
        guard.held = Some(lock.lock_owned().await);
        guard
    }
}

impl<K: Eq + Hash> Drop for KeyGuard<'_, K> {
    fn drop(&mut self) {
        let mut all = self.locks.0.lock();
        match all.get_mut(&self.key) {
            Some((_, guards @ 2..)) => *guards -= 1,
            _ => drop(all.remove(&self.key)),
        }
    }
}

/// A queue for work that is done one at a time. Parties take turns, however many requests each has.
#[derive(Default)]
pub(crate) struct FairQueue {
    parties: KeyedLock<Party>,
    turn: Arc<AsyncMutex<()>>,
}

/// The turn of a party in a [`FairQueue`]. Dropping it ends the turn.
pub(crate) type Turn = OwnedMutexGuard<()>;

impl FairQueue {
    /// Waits for a turn.
    pub(crate) async fn turn(&self, party: Party) -> Turn {
        let _first_of_its_party = self.parties.lock(party).await;
        self.turn.clone().lock_owned().await
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, future::join_all};

    use super::*;

    fn source(number: u32) -> Source {
        IpAddr::from(number.to_be_bytes()).into()
    }

    #[test]
    fn the_source_that_has_most_loses_its_oldest_work() {
        let limit = FairLimit::new(3);
        let begin = |from| {
            let mut work = Box::pin(limit.run(source(from), std::future::pending::<()>()));
            assert_eq!(work.as_mut().now_or_never(), None);
            work
        };
        let ended = [1, 2, 2, 2, 3].map(begin).map(|work| work.now_or_never().is_some());
        assert_eq!(ended, [false, true, true, false, false]);
        let running = limit.running.lock();
        assert_eq!((running.count, running.order.len(), running.by_source.len()), (0, 0, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn each_problem_is_logged_once_an_hour_and_one_source_hides_no_other() {
        let limit = LogLimit::default();
        assert_eq!((0..5_000).filter(|problem| limit.allows(source(0), problem)).count(), LOGGED_PROBLEMS);
        assert_eq!((1..5_000).filter(|from| limit.allows(source(*from), 0)).count(), LOGGED_SOURCES - 1);
        assert!(!limit.allows(source(1), 0));
        tokio::time::advance(REPEAT).await;
        assert!(limit.allows(source(1), 0));
    }

    fn user(name: &str) -> Party {
        Party::User(name.into())
    }

    #[test]
    fn greedy_parties_leave_room_for_the_next_one() {
        let quota = Quota::new(1_600);
        let grab = |name| std::iter::from_fn(|| quota.take(user(name), 1)).collect::<Vec<_>>();
        assert_eq!(["ann", "bob", "cat"].map(grab).map(|shares| shares.len()), [1_200, 300, 75]);
        let usage = quota.usage.lock();
        assert_eq!((usage.total, usage.by_party.len()), (0, 0));
    }

    #[tokio::test]
    async fn a_party_does_not_wait_for_all_requests_of_another() {
        let (queue, order) = (FairQueue::default(), Mutex::new(Vec::new()));
        let work = async |name| {
            let _turn = queue.turn(user(name)).await;
            order.lock().push(name);
            tokio::task::yield_now().await;
        };
        join_all(["ann"; 20].into_iter().chain(["bob"]).map(work)).await;
        assert_eq!(order.lock().iter().position(|name| *name == "bob"), Some(2));
        assert!(queue.parties.0.lock().is_empty());
    }
}
