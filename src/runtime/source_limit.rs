//! Limits per source address: [`FairLimit`] for concurrent work, and [`LogLimit`] for log lines.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    fmt,
    hash::{BuildHasher, Hash},
    net::{IpAddr, Ipv6Addr},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

/// An IPv4 address or an IPv6 /64 network, because one machine can have all addresses of that. The
/// default is an unknown one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Source(Option<IpAddr>);

impl Source {
    /// The address that stands for all addresses with the same source as `ip`.
    pub fn network_of(ip: IpAddr) -> IpAddr {
        match ip.to_canonical() {
            IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
            ip => ip,
        }
    }
}

impl From<IpAddr> for Source {
    fn from(ip: IpAddr) -> Self {
        Self(Some(Self::network_of(ip)))
    }
}

/// Limits concurrent work. New work never waits: at the limit, the oldest work of the source with
/// the most work is cancelled.
pub struct FairLimit {
    capacity: usize,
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
    /// Applies `change` to the work of one source, and keeps the total count and the eviction order
    /// up to date.
    fn change<T>(&mut self, source: Source, change: impl FnOnce(&mut Work) -> T) {
        let place = |work: &Work| {
            work.keys()
                .next()
                .map(|oldest| (work.len(), Reverse(*oldest), source))
        };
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

/// Counts one piece of work as running until it is dropped.
struct Permit<'a> {
    limit: &'a FairLimit,
    source: Source,
    number: u64,
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.limit
            .running
            .lock()
            .change(self.source, |work| work.remove(&self.number));
    }
}

impl FairLimit {
    /// Creates a limit of `capacity` concurrent pieces of work, for all sources together.
    pub fn new(capacity: usize) -> Self {
        Self {
            capacity,
            running: Mutex::default(),
        }
    }

    /// Runs `work` on behalf of a source. Returns `None` if it was cancelled to make room for newer
    /// work.
    pub async fn run<T>(&self, source: Source, work: impl Future<Output = T>) -> Option<T> {
        let evicted = CancellationToken::new();
        let _permit = self.acquire(source, evicted.clone().drop_guard());
        evicted.run_until_cancelled(work).await
    }

    /// Registers new work, which dropping `guard` cancels. Above the limit, cancels the oldest work
    /// of the source that has the most.
    fn acquire(&self, source: Source, guard: DropGuard) -> Permit<'_> {
        let mut running = self.running.lock();
        running.last_number += 1;
        let number = running.last_number;
        running.change(source, |work| work.insert(number, guard));
        if running.count > self.capacity
            && let Some(&(_, _, largest)) = running.order.last()
        {
            running.change(largest, Work::pop_first);
        }
        Permit {
            limit: self,
            source,
            number,
        }
    }
}

/// Each problem of a source is logged once in this time.
const REPEAT: Duration = Duration::from_secs(3_600);
/// The maximum number of sources whose problems are logged in that time.
const LOGGED_SOURCES: usize = 1_000;
/// The maximum number of problems of each.
const LOGGED_PROBLEMS: usize = 16;

/// Limits how often problems of callers are logged.
#[derive(Default)]
pub struct LogLimit(Mutex<LoggedProblems>);

#[derive(Default)]
struct LoggedProblems {
    since: Option<Instant>,
    problems: HashMap<Source, HashSet<u64>>,
}

impl LogLimit {
    /// Whether to log this problem of this source now. True at most once an hour for each, and only
    /// for a bounded number of them, so that callers cannot flood the log.
    pub fn allows(&self, source: Source, problem: impl Hash) -> bool {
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

impl fmt::Display for Source {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(IpAddr::V4(ip)) => write!(out, "{ip}"),
            Some(IpAddr::V6(ip)) => write!(out, "{ip}/64"),
            None => out.write_str("unknown"),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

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
        let ended = [1, 2, 2, 2, 3]
            .map(begin)
            .map(|work| work.now_or_never().is_some());
        assert_eq!(ended, [false, true, true, false, false]);
        let running = limit.running.lock();
        assert_eq!(
            (running.count, running.order.len(), running.by_source.len()),
            (0, 0, 0)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn each_problem_is_logged_once_an_hour_and_one_source_hides_no_other() {
        let limit = LogLimit::default();
        assert_eq!(
            (0..5_000)
                .filter(|problem| limit.allows(source(0), problem))
                .count(),
            LOGGED_PROBLEMS
        );
        assert_eq!(
            (1..5_000)
                .filter(|from| limit.allows(source(*from), 0))
                .count(),
            LOGGED_SOURCES - 1
        );
        assert!(!limit.allows(source(1), 0));
        tokio::time::advance(REPEAT).await;
        assert!(limit.allows(source(1), 0));
    }
}
