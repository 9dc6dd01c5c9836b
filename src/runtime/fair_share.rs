//! Fair shares for users and addresses: [`Quota`] divides an amount such as memory, and
//! [`FairQueue`] serves them round-robin.

use std::{collections::HashMap, hash::Hash, net::IpAddr, sync::Arc};

use compact_str::CompactString;
use parking_lot::Mutex;
use roster_engine::acl::Account;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

use crate::Source;

/// Who is charged for a resource.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum QuotaKey {
    /// A caller at this address that has not logged in, although the node needs logins.
    Anonymous(Source),
    /// A caller at this address, where no login is needed.
    Address(Source),
    /// A user, at any address.
    User(CompactString),
}

impl QuotaKey {
    /// Who is charged for a request of `account` from `address`. Callers without a login all have
    /// the same name, so their addresses count.
    pub fn of(account: &Account, address: IpAddr) -> Self {
        if account.is_anonymous() {
            Self::Address(address.into())
        } else {
            Self::User(account.name().clone())
        }
    }
}

/// Three quarters of what `others` leave of `capacity`.
pub(crate) fn share(capacity: usize, others: usize) -> usize {
    let left = capacity.saturating_sub(others);
    left - left / 4
}

/// An amount that quota keys share. Each may hold three quarters of what the others leave, so there
/// is room for the next one (dynamic thresholds, Choudhury and Hahne 1998). `P` is the type of the
/// key.
#[derive(Debug)]
pub struct Quota<P = QuotaKey> {
    capacity: usize,
    usage: Mutex<QuotaUsage<P>>,
}

#[derive(Debug)]
struct QuotaUsage<P> {
    total: usize,
    by_quota_key: HashMap<P, usize>,
}

/// How much a holder has of something, and how much it may have.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the type explains its fields")]
pub struct Level<P = QuotaKey> {
    pub holder: P,
    pub used: usize,
    pub limit: usize,
}

/// A part of a [`Quota`]. Dropping it gives it back.
#[derive(Debug)]
pub struct Share<P: Clone + Eq + Hash = QuotaKey> {
    quota: Arc<Quota<P>>,
    quota_key: P,
    amount: usize,
}

impl<P: Clone + Eq + Hash> Quota<P> {
    /// A quota of which nothing is taken.
    pub fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self {
            capacity,
            usage: Mutex::new(QuotaUsage {
                total: 0,
                by_quota_key: HashMap::new(),
            }),
        })
    }

    /// The maximum that one quota key may hold while all other quota keys together hold `others`:
    /// three quarters of the rest.
    fn limit(&self, others: usize) -> usize {
        share(self.capacity, others)
    }

    /// The level of the quota key that holds the most. `None` while nobody holds anything.
    pub fn fullest(&self) -> Option<Level<P>> {
        let usage = self.usage.lock();
        let (holder, &used) = usage.by_quota_key.iter().max_by_key(|(_, used)| **used)?;
        Some(Level {
            holder: holder.clone(),
            used,
            limit: self.limit(usage.total - used),
        })
    }

    /// Reserves `amount` for a quota key until the result is dropped. Returns `None` if that would
    /// exceed the quota key's limit.
    pub fn take(self: &Arc<Self>, quota_key: P, amount: usize) -> Option<Share<P>> {
        let mut share = Share {
            quota: self.clone(),
            quota_key,
            amount: 0,
        };
        share.resize(amount).then_some(share)
    }
}

impl<P: Clone + Eq + Hash> Share<P> {
    /// Sets the amount of this share. Returns false and changes nothing if growing would take the
    /// quota key, with all its shares together, above its limit. Shrinking always succeeds.
    fn resize(&mut self, amount: usize) -> bool {
        let mut usage = self.quota.usage.lock();
        let before = usage
            .by_quota_key
            .get(&self.quota_key)
            .copied()
            .unwrap_or_default();
        let others = usage.total - before;
        let after = (before - self.amount).saturating_add(amount);
        if after > before && after > self.quota.limit(others) {
            return false;
        }
        usage.total = others + after;
        self.amount = amount;
        match after {
            0 => usage.by_quota_key.remove(&self.quota_key),
            _ => usage.by_quota_key.insert(self.quota_key.clone(), after),
        };
        true
    }
}

impl<P: Clone + Eq + Hash> Drop for Share<P> {
    fn drop(&mut self) {
        self.resize(0);
    }
}

/// A lock for each key. It takes memory only while somebody holds it or waits for it.
pub struct KeyedLock<K>(Mutex<HashMap<K, CountedLock>>);

/// A lock, and the number of its guards.
type CountedLock = (Arc<AsyncMutex<()>>, usize);

/// Holds the lock of a key, or waits for it.
pub struct KeyGuard<'a, K: Eq + Hash> {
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
    /// Takes the lock of `key`, after all earlier callers with the same key have released it.
    pub async fn lock(&self, key: K) -> KeyGuard<'_, K> {
        let lock = {
            let mut all = self.0.lock();
            let (lock, guards) = all.entry(key.clone()).or_default();
            *guards += 1;
            lock.clone()
        };
        let mut guard = KeyGuard {
            locks: self,
            key,
            held: None,
        };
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

/// A queue for work that is done one at a time. Quota keys are scheduled fairly, however many
/// requests each has.
#[derive(Default)]
pub struct FairQueue {
    quota_keys: KeyedLock<QuotaKey>,
    permit: Arc<AsyncMutex<()>>,
}

/// A permit of a [`FairQueue`]. Dropping it releases it.
pub type FairPermit = OwnedMutexGuard<()>;

impl FairQueue {
    /// Waits for the exclusive permit. Only one request of each quota key is in the shared queue,
    /// so a quota key with many requests cannot starve the others.
    pub async fn acquire(&self, quota_key: QuotaKey) -> FairPermit {
        let _first_of_its_quota_key = self.quota_keys.lock(quota_key).await;
        self.permit.clone().lock_owned().await
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    fn user(name: &str) -> QuotaKey {
        QuotaKey::User(name.into())
    }

    #[test]
    fn greedy_quota_keys_leave_room_for_the_next_one() {
        let quota = Quota::new(1_600);
        let grab = |name| std::iter::from_fn(|| quota.take(user(name), 1)).collect::<Vec<_>>();
        assert_eq!(
            ["ann", "bob", "cat"].map(grab).map(|shares| shares.len()),
            [1_200, 300, 75]
        );
        let usage = quota.usage.lock();
        assert_eq!((usage.total, usage.by_quota_key.len()), (0, 0));
    }

    #[tokio::test]
    async fn a_quota_key_does_not_wait_for_all_requests_of_another() {
        let (queue, order) = (FairQueue::default(), Mutex::new(Vec::new()));
        let work = async |name| {
            let _permit = queue.acquire(user(name)).await;
            order.lock().push(name);
            tokio::task::yield_now().await;
        };
        join_all(["ann"; 20].into_iter().chain(["bob"]).map(work)).await;
        assert_eq!(order.lock().iter().position(|name| *name == "bob"), Some(2));
        assert!(queue.quota_keys.0.lock().is_empty());
    }
}
