//! Hands out the permits of a saturated node: fairly between classes, then between quota keys, then
//! between their connections.

use std::{cmp::Reverse, collections::HashMap, time::Duration};

use parking_lot::Mutex;
use strum::EnumCount as _;
use tokio::{runtime::Handle, sync::oneshot, time::Instant};

use super::{SHORT_DELAY, SliceRequest, TrafficClass, queue::FlowQueue};
use crate::QuotaKey;

/// [`TrafficClass::Quiet`] gets so many times the share of each other class.
const QUIET_WEIGHT: u32 = 4;
/// After so much CPU time for callers, a worker looks at its sockets and timers, and runs all other
/// tasks.
const TIME_SLICE: Duration = Duration::from_micros(500);
/// Overload is reported after so many more reviews with a noticeable delay than without.
const OVERLOADED_REVIEWS: u32 = 12;
const NOTICEABLE_DELAY: Duration = Duration::from_millis(100);
/// How many quota keys a report names.
const HEAVIEST: usize = 3;

/// Why a node is slow.
pub struct OverloadReport {
    /// The longest recent wait for a time slice.
    pub delay: Duration,
    /// The quota keys that have used the most CPU time in the last seconds, each with its share
    /// from 0 to 1. The heaviest is first.
    pub heaviest: Vec<(QuotaKey, f64)>,
}

#[derive(Default)]
pub(super) struct Scheduler(Mutex<SchedulerState>);

#[derive(Default)]
struct SchedulerState {
    /// Has one item for each waiter of a class.
    classes: FlowQueue<TrafficClass, TrafficClass>,
    quota_keys: [FlowQueue<QuotaKey, Waiter>; TrafficClass::COUNT],
    permits_in_use: usize,
    used_of_slice: Duration,
    /// The longest wait of each class since the last review.
    longest_waits: [Duration; TrafficClass::COUNT],
    /// The longest wait that the last review found.
    delay: Duration,
    /// The longest wait that the last review found in the classes other than
    /// [`TrafficClass::Bulk`].
    small_request_delay: Duration,
    overloaded_reviews: u32,
    /// The recent CPU time of each quota key. It decays by a sixteenth with each review.
    usage: HashMap<QuotaKey, Duration>,
}

struct Waiter {
    since: Instant,
    grant: oneshot::Sender<()>,
}

/// The right to use a worker. Dropping it passes it on.
pub(super) struct WorkerPermit<'a> {
    scheduler: &'a Scheduler,
    class: TrafficClass,
    quota_key: QuotaKey,
    /// None once the holder knows that it has the permit.
    granted: Option<oneshot::Receiver<()>>,
}

impl Scheduler {
    /// Waits in the fair queue for one of the permits, of which there is one per worker thread.
    /// Cancel safe: dropping the future loses no permit.
    pub(super) async fn acquire(
        &self,
        SliceRequest {
            class,
            quota_key,
            penalty,
        }: SliceRequest,
    ) -> WorkerPermit<'_> {
        let granted = self.0.lock().enqueue(class, &quota_key, penalty);

        // The permit exists before the wait, so that its `Drop` also runs if the wait is cancelled.
        let mut permit = WorkerPermit {
            scheduler: self,
            class,
            quota_key,
            granted,
        };
        // `granted` is `Some` only while the request waits in the queue.
        if let Some(granted) = &mut permit.granted {
            granted.await.expect("each waiter is granted a permit");
        }
        permit.granted = None;
        permit
    }

    /// Charges CPU time that a quota key has used without a permit.
    pub(super) fn charge(&self, class: TrafficClass, quota_key: &QuotaKey, cost: Duration) {
        self.0.lock().charge(class, quota_key, cost);
    }

    /// Ends a measuring period, and updates the statistics for overload reports. Returns the
    /// longest wait for a permit since the last call, including waits that have not ended yet.
    pub(super) fn review(&self) -> Duration {
        let mut state = self.0.lock();
        state.measure_delays();

        // Long waits count towards an overload, moderate ones against it, and short ones end it.
        // The count is capped, so that the report of a long overload does not outlast it for long.
        if state.delay >= NOTICEABLE_DELAY {
            state.overloaded_reviews = (state.overloaded_reviews + 1).min(2 * OVERLOADED_REVIEWS);
        } else if state.delay >= SHORT_DELAY {
            state.overloaded_reviews = state.overloaded_reviews.saturating_sub(1);
        } else {
            state.overloaded_reviews = 0;
            state.usage = HashMap::default();
        }

        // The CPU time of each quota key decays, so that reports name those who are busy now.
        state.usage.retain(|_, used| {
            *used -= *used / 16;
            used.as_micros() > 0
        });
        state.delay
    }

    /// The longest wait for a permit that the last review found, ignoring [`TrafficClass::Bulk`].
    pub(super) fn small_request_delay(&self) -> Duration {
        self.0.lock().small_request_delay
    }

    /// Reports the current delay and the quota keys that use the most CPU time. Returns `None`
    /// unless the delay has been noticeable for several seconds.
    pub(super) fn overload(&self) -> Option<OverloadReport> {
        let state = self.0.lock();
        (state.overloaded_reviews >= OVERLOADED_REVIEWS).then(|| {
            let mut all = Vec::from_iter(&state.usage);
            let total = state.usage.values().sum();
            all.sort_unstable_by_key(|(_, used)| Reverse(**used));
            let shares = all
                .into_iter()
                .map(|(quota_key, used)| (quota_key.clone(), used.div_duration_f64(total)));
            OverloadReport {
                delay: state.delay,
                heaviest: shares.take(HEAVIEST).collect(),
            }
        })
    }
}

impl SchedulerState {
    /// Sets `delay` and `small_request_delay` from the waits since the last review.
    fn measure_delays(&mut self) {
        // `longest_waits` has only waits that have ended. Add those that still go on.
        let mut waits = std::mem::take(&mut self.longest_waits);
        for (wait, queue) in waits.iter_mut().zip(&mut self.quota_keys) {
            if let Some(oldest) = queue.prune().map(|waiter| waiter.since).min() {
                *wait = oldest.elapsed().max(*wait);
            }
        }

        // With the bulk class set to zero, the classes of small requests remain.
        let bulk_delay = std::mem::take(&mut waits[TrafficClass::Bulk as usize]);
        self.small_request_delay = waits.into_iter().max().unwrap_or_default();
        self.delay = self.small_request_delay.max(bulk_delay);
    }

    /// Takes a free permit and returns `None`. If all permits are in use, queues the caller and
    /// returns a channel that signals the grant.
    fn enqueue(
        &mut self,
        class: TrafficClass,
        quota_key: &QuotaKey,
        penalty: Duration,
    ) -> Option<oneshot::Receiver<()>> {
        if self.permits_in_use < Handle::current().metrics().num_workers() {
            self.permits_in_use += 1;
            return None;
        }

        let (grant, granted) = oneshot::channel();
        // Two fair queues: the first chooses a class, and the second a quota key within that class.
        self.classes.push(class, Duration::ZERO, class);
        self.quota_keys[class as usize].push(
            quota_key.clone(),
            penalty,
            Waiter {
                since: Instant::now(),
                grant,
            },
        );
        Some(granted)
    }

    /// Adds `cost` to the CPU time of a class and a quota key, which moves both back in their
    /// queues.
    fn charge(&mut self, class: TrafficClass, quota_key: &QuotaKey, cost: Duration) {
        self.classes.charge(
            &class,
            if class == TrafficClass::Quiet {
                cost / QUIET_WEIGHT
            } else {
                cost
            },
        );
        self.quota_keys[class as usize].charge(quota_key, cost);
        *self.usage.entry(quota_key.clone()).or_default() += cost;
    }

    /// Passes a returned permit to the next waiter that has not given up, or frees it if nobody
    /// waits.
    fn release(&mut self) {
        while let Some(class) = self.classes.pop()
            && let Some(waiter) = self.quota_keys[class as usize].pop()
        {
            if waiter.grant.send(()).is_ok() {
                let longest = &mut self.longest_waits[class as usize];
                *longest = waiter.since.elapsed().max(*longest);
                return;
            }
        }
        self.permits_in_use -= 1;
    }
}

impl WorkerPermit<'_> {
    /// Charges the CPU time of a time slice to the permit's class and quota key. Returns whether
    /// the time slice is used up. The holder must then yield before it drops the permit, so that
    /// the node's own tasks, sockets and timers get time.
    pub(super) fn charge(&self, cost: Duration) -> bool {
        let mut state = self.scheduler.0.lock();
        state.charge(self.class, &self.quota_key, cost);
        let used = state.used_of_slice + cost;
        state.used_of_slice = if used < TIME_SLICE {
            used
        } else {
            Duration::ZERO
        };
        used >= TIME_SLICE
    }
}

impl Drop for WorkerPermit<'_> {
    fn drop(&mut self) {
        // Lock first. Otherwise a permit could be granted after `try_recv` but before the receiver
        // is dropped, and be lost.
        let mut state = self.scheduler.0.lock();
        if self
            .granted
            .take()
            .is_none_or(|mut granted| granted.try_recv().is_ok())
        {
            state.release();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};

    use super::{
        TrafficClass::{Bulk, Quiet},
        *,
    };

    fn user(name: &str) -> QuotaKey {
        QuotaKey::User(name.into())
    }

    fn request(class: TrafficClass, name: &str) -> SliceRequest {
        SliceRequest {
            class,
            quota_key: user(name),
            penalty: Duration::ZERO,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn quiet_connections_and_other_users_overtake_a_flood() {
        let scheduler = Scheduler::default();
        let first = scheduler.acquire(request(Bulk, "flood")).await;
        let all = [
            vec![(Bulk, "flood"); 100],
            vec![(Bulk, "other"), (Quiet, "flood")],
        ]
        .concat();
        let mut waiting = FuturesUnordered::from_iter(
            all.into_iter()
                .map(|(class, name)| scheduler.acquire(request(class, name))),
        );
        assert!(
            waiting.next().now_or_never().is_none(),
            "the only worker is in use"
        );
        drop(first);
        let mut order = Vec::new();
        while let Some(permit) = waiting.next().await {
            permit.charge(TIME_SLICE);
            order.push((permit.class, permit.quota_key.clone()));
            tokio::time::advance(NOTICEABLE_DELAY).await;
            scheduler.review();
        }
        assert_eq!(order[1..3], [(Quiet, user("flood")), (Bulk, user("other"))]);
        assert_eq!(
            scheduler.overload().expect("overloaded").heaviest[0].0,
            user("flood")
        );
        assert_eq!(scheduler.review(), Duration::ZERO);
        assert!(scheduler.overload().is_none());
    }

    #[tokio::test]
    async fn work_without_a_permit_delays_the_next_slices_of_its_quota_key() {
        let scheduler = Scheduler::default();
        let first = scheduler.acquire(request(Bulk, "flood")).await;
        let mut flood = scheduler.acquire(request(Bulk, "flood")).boxed();
        let mut other = scheduler.acquire(request(Bulk, "other")).boxed();
        assert!((&mut flood).now_or_never().is_none() && (&mut other).now_or_never().is_none());
        scheduler.charge(Bulk, &user("flood"), TIME_SLICE);
        drop(first);
        assert!((&mut flood).now_or_never().is_none() && other.now_or_never().is_some());
    }

    #[tokio::test]
    async fn a_cancelled_wait_loses_no_permit() {
        let scheduler = Scheduler::default();
        let acquire = || scheduler.acquire(request(Bulk, "a")).boxed();
        let (first, mut granted_too_late) = (acquire().await, acquire());
        assert!(
            acquire().now_or_never().is_none() && (&mut granted_too_late).now_or_never().is_none()
        );
        drop((first, granted_too_late));
        let next = acquire().now_or_never();
        assert!(next.is_some() && acquire().now_or_never().is_none());
    }
}
