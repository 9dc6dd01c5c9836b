//! Admission control: divides the CPU time of a saturated node among its callers
//! (`docs/design/load.md`).
//!
//! While the worker threads keep up with their run queues, this module does nothing. When they do
//! not, each connection needs a permit to be polled, and there is one permit for each worker. So
//! requests wait in their sockets, and the tasks of the node itself find the run queue nearly
//! empty. `scheduler.rs` decides who gets the next permit, and `queue.rs` has its fair queue.

mod queue;
mod scheduler;
#[cfg(test)]
mod tests;

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use roster_engine::node::Input;
use roster_platform::process::thread_cpu_time;
pub use scheduler::OverloadReport;
use scheduler::Scheduler;
use tokio::{
    runtime::Handle,
    sync::Notify,
    task::{JoinHandle, yield_now},
    time::{Instant, sleep},
};

use crate::{QuotaKey, Runtime, metrics::names};

/// The node is saturated if no worker was idle for so many milliseconds, and a task has waited as
/// long in a run queue.
const BUSY_MILLIS: u64 = 40;
/// When the run queue of a worker is full, Tokio moves so many tasks to its global queue, where
/// they wait longer. A few tasks there are normal, because other threads wake tasks through that
/// queue.
const OVERFLOW_TASKS: usize = 128;
/// How often a saturated node reviews its queues.
const REVIEW_PERIOD: Duration = Duration::from_millis(250);
/// Saturation ends after a period in which nobody has waited this long.
const SHORT_DELAY: Duration = Duration::from_millis(10);

/// The wait of [`TrafficClass::Bulk`] counts only up to this limit in the queue delay that is
/// reported to the engine.
const BULK_DELAY_LIMIT: Duration = Duration::from_secs(1);
/// The [`SliceRequest::penalty`] of a new handshake. It is halved before each time slice.
const INITIAL_HANDSHAKE_PENALTY: Duration = Duration::from_millis(20);

/// A kind of work. Each class has its own share of the time, and may use what the others leave.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, strum::EnumCount)]
pub enum TrafficClass {
    /// Connections within their budget: health checks, heartbeats, occasional requests, and people.
    #[default]
    Quiet,
    /// Connections that have used up their budget, but send little at a time.
    Serial,
    /// Connections with many requests, or a long one, in their socket.
    Bulk,
    /// Accepting connections, TLS handshakes, and the first seconds of a connection, in which a
    /// returning client registers again.
    Handshake,
}

/// What decides how soon a job gets its time slice.
pub struct SliceRequest {
    /// The kind of work.
    pub class: TrafficClass,
    /// Who is charged.
    pub quota_key: QuotaKey,
    /// The CPU time that the other jobs of this class and quota key may each use first.
    pub penalty: Duration,
}

/// Work for one caller, which a saturated node does in time slices.
pub trait Job {
    /// The result of the work.
    type Output;

    /// Makes progress, like [`Future::poll`].
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Self::Output>;

    /// Called when the job begins to wait for a time slice. The result decides its place in the
    /// queue.
    fn enqueue(&mut self) -> SliceRequest;

    /// Called when the job has got its permit, before it is polled.
    fn begin_slice(&mut self, _class: TrafficClass) {}

    /// Called after the time slice, with the CPU time that the time slice took.
    fn end_slice(&mut self, _cost: Duration) {}
}

/// Makes a [`Job`] of a future that accepts connections or does a TLS handshake.
struct HandshakeJob<'a, F> {
    quota_key: QuotaKey,
    work: Pin<&'a mut F>,
    /// Shrinks with each time slice. Otherwise all handshakes of a burst would begin before one
    /// ends, and all would time out.
    penalty: Duration,
}

impl<F: Future> Job for HandshakeJob<'_, F> {
    type Output = F::Output;

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<F::Output> {
        self.work.as_mut().poll(context)
    }

    fn enqueue(&mut self) -> SliceRequest {
        self.penalty /= 2;
        SliceRequest {
            class: TrafficClass::Handshake,
            quota_key: self.quota_key.clone(),
            penalty: self.penalty,
        }
    }
}

/// Records that a job can make progress. It is separate from the waker of the task, which the grant
/// of a permit also wakes.
#[derive(Default)]
struct JobWaker(Notify);

impl Wake for JobWaker {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// The admission control of a node.
pub struct Admission {
    is_saturated: AtomicBool,
    became_saturated: Notify,
    start: Instant,
    /// When the workers are sampled next, in milliseconds since `start`.
    next_sample: AtomicU64,
    /// How often the workers had gone to sleep and woken up at the last sample.
    parks: AtomicU64,
    /// A task that does nothing, started at the last sample with busy workers. It ends when it has
    /// passed the run queue.
    marker: Mutex<Option<JoinHandle<()>>>,
    scheduler: Scheduler,
}

impl Default for Admission {
    fn default() -> Self {
        Self {
            is_saturated: AtomicBool::new(false),
            became_saturated: Notify::new(),
            start: Instant::now(),
            next_sample: AtomicU64::new(0),
            parks: AtomicU64::new(u64::MAX),
            marker: Mutex::default(),
            scheduler: Scheduler::default(),
        }
    }
}

impl Admission {
    /// Whether the node is saturated: its workers do not keep up with their run queues, so
    /// connections need a permit to be polled. Only reads the flag, and does not sample the
    /// workers.
    pub fn is_saturated(&self) -> bool {
        self.is_saturated.load(Relaxed)
    }

    /// Reports how long callers wait for a time slice, and which quota keys use the most CPU time.
    /// `None` unless callers have been waiting noticeably for several seconds.
    pub fn overload(&self) -> Option<OverloadReport> {
        self.scheduler.overload()
    }

    /// Polls a job until it is done: freely while the node has idle time, and one permit at a time
    /// while it is saturated. If this future is dropped, the same job can be run again.
    pub async fn run<J: Job>(&self, job: &mut J) -> J::Output {
        loop {
            let freely = poll_fn(|context| {
                if self.detect_saturation() {
                    Poll::Ready(None)
                } else {
                    job.poll(context).map(Some)
                }
            });
            if let Some(output) = freely.await {
                return output;
            }
            // Boxed, so that a connection needs this memory only while the node is saturated.
            if let Some(output) = Box::pin(self.run_in_slices(job)).await {
                return output;
            }
        }
    }

    /// Runs `work`, which accepts connections or does a TLS handshake, under admission control. Its
    /// CPU time is charged to `quota_key`.
    pub async fn handshake<F: Future>(&self, quota_key: QuotaKey, work: F) -> F::Output {
        self.run(&mut HandshakeJob {
            quota_key,
            work: pin!(work),
            penalty: INITIAL_HANDSHAKE_PENALTY,
        })
        .await
    }

    /// Charges CPU time that `quota_key` has used outside a time slice, so that its next time
    /// slices come later.
    pub fn charge(&self, class: TrafficClass, quota_key: &QuotaKey, cost: Duration) {
        self.scheduler.charge(class, quota_key, cost);
    }

    /// Polls a job once for each permit, and charges the CPU time to its quota key. Returns `None`
    /// if the saturation ends before the job does.
    async fn run_in_slices<J: Job>(&self, job: &mut J) -> Option<J::Output> {
        // The job gets a waker of its own, so that a wake-up makes it queue instead of run.
        let woken = Arc::new(JobWaker::default());
        let waker = Waker::from(woken.clone());
        while self.is_saturated() {
            let request = job.enqueue();
            let class = request.class;
            let permit = self.scheduler.acquire(request).await;

            let before = thread_cpu_time();
            job.begin_slice(class);
            let result = Self::poll_in_slice(job, &woken, &waker);
            let cost = thread_cpu_time().saturating_sub(before);
            job.end_slice(cost);

            let must_yield = permit.charge(cost);
            if let Poll::Ready(output) = result {
                return Some(output);
            }
            if must_yield {
                yield_now().await;
            }

            // The job asks for its next time slice only when it has work again.
            drop(permit);
            woken.0.notified().await;
        }
        None
    }

    /// Polls `job` with `waker`, which notifies `woken`. Polls once more if the job has woken
    /// itself: a connection does that to send its responses, which must not take another time
    /// slice.
    fn poll_in_slice<J: Job>(job: &mut J, woken: &JobWaker, waker: &Waker) -> Poll<J::Output> {
        let take_wake_up = || woken.0.notified().now_or_never().is_some();
        let mut context = Context::from_waker(waker);

        // Forget earlier wake-ups, because this poll serves them.
        take_wake_up();
        let result = job.poll(&mut context);
        if result.is_pending() && take_wake_up() {
            return job.poll(&mut context);
        }
        result
    }

    /// Returns whether the node is saturated. If a sample is due, first checks whether all workers
    /// have been busy since the last sample, and whether tasks have to wait for them.
    ///
    /// Connections call this themselves, because a separate task would wait behind them in the run
    /// queue.
    fn detect_saturation(&self) -> bool {
        if self.claim_sample() && self.are_workers_behind() {
            let was_saturated = self.is_saturated.swap(true, Relaxed);
            if !was_saturated {
                self.became_saturated.notify_one();
            }
        }
        self.is_saturated()
    }

    /// Whether a sample is due. Only one of several concurrent callers gets `true`.
    fn claim_sample(&self) -> bool {
        let now = self.start.elapsed().as_millis() as u64;
        let due = self.next_sample.load(Relaxed);
        if now < due {
            return false;
        }
        self.next_sample
            .compare_exchange(due, now + BUSY_MILLIS, Relaxed, Relaxed)
            .is_ok()
    }

    /// Takes a sample: whether no worker has slept since the last one, and tasks wait for the
    /// workers.
    fn are_workers_behind(&self) -> bool {
        let workers = Handle::current().metrics();
        let mut parks = 0;
        let mut is_any_asleep = false;
        for worker in 0..workers.num_workers() {
            // The count of a worker is odd while it sleeps.
            let count = workers.worker_park_unpark_count(worker);
            parks += count;
            is_any_asleep |= count % 2 == 1;
        }

        let parks_before = self.parks.swap(parks, Relaxed);
        if parks != parks_before || is_any_asleep {
            return false;
        }
        workers.global_queue_depth() >= OVERFLOW_TASKS || self.is_run_queue_slow()
    }

    /// Whether the marker task of an earlier sample still waits in its run queue. If not, starts a
    /// new one.
    ///
    /// Workers that are always busy may still keep up, for example with callers that wait for their
    /// answers. Slices would then help nobody, and they add a quarter to the CPU time of a small
    /// request.
    fn is_run_queue_slow(&self) -> bool {
        let mut marker = self.marker.lock();
        let is_waiting = marker.as_ref().is_some_and(|marker| !marker.is_finished());
        if !is_waiting {
            // A new task may run before all others. After it has yielded, it is the last in the
            // queue.
            *marker = Some(tokio::spawn(yield_now()));
        }
        is_waiting
    }
}

impl Runtime {
    /// While the node is saturated, reports to the engine and the metrics how long callers wait,
    /// and ends the saturation when the waits are short again. Never completes.
    pub async fn monitor_saturation(self: Arc<Self>) {
        loop {
            self.publish_queue_delay(Duration::ZERO);
            self.admission.became_saturated.notified().await;

            let mut delay = SHORT_DELAY;
            while delay >= SHORT_DELAY {
                self.publish_queue_delay(delay);
                sleep(REVIEW_PERIOD).await;
                delay = self.admission.scheduler.review();
            }
            self.admission.is_saturated.store(false, Relaxed);
        }
    }

    /// Tells the metrics how long callers wait, and the engine how late heartbeats may therefore
    /// be.
    fn publish_queue_delay(&self, delay: Duration) {
        self.meter
            .gauge(names::QUEUE_DELAY, &[])
            .set(delay.as_secs_f64());

        // The long wait of a flood must not keep the dead instances of others listed.
        let small_request_delay = self.admission.scheduler.small_request_delay();
        let heartbeat_delay = small_request_delay.max(BULK_DELAY_LIMIT).min(delay);
        let reply = self.handle(Input::QueueDelay(heartbeat_delay.as_millis() as u64));
        debug_assert!(reply.is_ok(), "the node never rejects `Input::QueueDelay`");
    }
}
