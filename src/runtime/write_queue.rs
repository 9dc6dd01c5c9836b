//! A bounded queue with its own writer thread, so that nobody waits without end for a disk or a
//! pipe that hangs. The log, the audit log and the flight recorder each have one.
//!
//! A producer first appends its record, and then waits until the record is within the capacity of
//! the queue. So a slow writer slows the producers down in their order, and loses nothing. The
//! queue holds its capacity, plus one record for each producer that waits.
//!
//! A writer that makes no progress for some time is *stalled*. Then nobody waits, and a full queue
//! drops new records. They are counted, and the writer later marks their place with a gap.
//!
//! A request stops waiting when its client hangs up. So a queue also drops new records while it
//! holds many times its capacity.

use std::{
    collections::VecDeque,
    io,
    sync::{Arc, Weak},
    thread,
    time::{Duration, Instant},
};

use metrics::Counter;
use parking_lot::{Condvar, Mutex};
use tokio::sync::Semaphore;

use crate::metrics::{Meter, names};

/// A request waits for its record until the writer has made no progress for this long. SDKs give up
/// after 3 s.
const REQUEST_STALL_TIMEOUT: Duration = Duration::from_secs(1);
/// A flush fails when the writer has made no progress for this long.
const FLUSH_STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A flush fails after this long, even if the writer makes progress.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(15);
/// A queue that holds this many times its capacity drops records, even if its writer is not
/// stalled.
const OVERFLOW_FACTOR: u64 = 16;

/// The writers of this process, in the order of their start.
static WRITERS: Mutex<Vec<Weak<WriteProgress>>> = Mutex::new(Vec::new());

/// What a queue is for. It names the thread, and labels the metric of dropped entries.
#[derive(Clone, Copy, Debug, strum::IntoStaticStr, strum::VariantNames)]
#[strum(serialize_all = "lowercase")]
pub enum QueueKind {
    /// Lines of the log.
    Log,
    /// Entries of the audit log.
    Audit,
    /// Events of the flight recorder.
    Events,
}

/// When a queue drops records.
#[derive(Clone, Copy, Debug)]
pub struct QueueLimits {
    /// The queue is full when its records have this many bytes.
    pub capacity: u64,
    /// A full queue drops records when its writer has made no progress for this long.
    pub stall_timeout: Duration,
}

/// The unit that a queue writes or drops.
pub trait Record: Send + 'static {
    /// About how many bytes the record has on the heap.
    fn heap_bytes(&self) -> usize;

    /// How many lines, entries or events are missing if the record is dropped.
    fn entries(&self) -> u64;
}

/// Where the thread of a queue writes. The methods may block.
pub trait Sink<R>: Send + 'static {
    /// Writes a record. If that fails, the record counts as dropped. Work that takes long must
    /// report its `progress`, or the writer counts as stalled.
    fn write(&mut self, record: R, progress: &WriteProgress) -> io::Result<()>;

    /// Writes a note that this many entries are missing here. If that fails, it is tried again
    /// before the next record.
    fn write_gap(&mut self, missing: u64, progress: &WriteProgress) -> io::Result<()>;
}

/// A flush has timed out.
#[derive(Debug, thiserror::Error)]
#[error("earlier writes have not finished; check whether the disk of this node hangs")]
pub struct FlushError;

impl From<FlushError> for io::Error {
    fn from(error: FlushError) -> Self {
        Self::new(io::ErrorKind::TimedOut, error)
    }
}

/// Passes records to a [`Sink`] on another thread, in their order. When the queue is dropped, the
/// thread writes what is left and ends.
pub struct WriteQueue<R> {
    limits: QueueLimits,
    shared: Arc<Shared<R>>,
}

/// What the producers share with the writer thread.
struct Shared<R> {
    /// Counts the dropped entries.
    dropped: Counter,
    backlog: Mutex<Backlog<R>>,
    /// Notified when the backlog has a new job, or is closed.
    backlog_changed: Condvar,
    progress: Arc<WriteProgress>,
}

/// The jobs that the writer has not begun.
struct Backlog<R> {
    jobs: VecDeque<Job<R>>,
    is_closed: bool,
}

enum Job<R> {
    Record(R),
    /// This many entries were dropped here.
    Gap(u64),
}

impl<R: Record> Job<R> {
    /// The memory of the job. Never zero, so that each job has a position of its own.
    fn bytes(&self) -> u64 {
        let heap_bytes = match self {
            Self::Record(record) => record.heap_bytes(),
            Self::Gap(_) => 0,
        };
        (size_of::<Self>() + heap_bytes) as u64
    }
}

impl<R: Record> WriteQueue<R> {
    /// Creates a queue and starts its thread. Fails if the system cannot start another thread.
    pub fn start(
        kind: QueueKind,
        limits: QueueLimits,
        sink: impl Sink<R>,
        meter: &Meter,
    ) -> io::Result<Self> {
        let name: &str = kind.into();
        let shared = Arc::new(Shared {
            dropped: meter.counter(names::DROPPED_ENTRIES, &[("output", name)]),
            backlog: Mutex::new(Backlog {
                jobs: VecDeque::new(),
                is_closed: false,
            }),
            backlog_changed: Condvar::new(),
            progress: Arc::new(WriteProgress::new()),
        });

        let writer = shared.clone();
        thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || writer.run(sink))?;

        let mut writers = WRITERS.lock();
        writers.retain(|writer| writer.strong_count() > 0);
        writers.push(Arc::downgrade(&shared.progress));
        Ok(Self { limits, shared })
    }

    /// Appends a record, or drops it if the queue is full and its writer is stalled. Does not wait.
    /// The caller must wait with the ticket, because that is what bounds the queue.
    pub fn push(&self, record: R) -> Ticket {
        let progress = &self.shared.progress;
        let position = if progress.must_drop(self.limits) {
            self.push_gap(record.entries());
            0
        } else {
            self.shared.append(Job::Record(record))
        };

        Ticket {
            progress: progress.clone(),
            limits: self.limits,
            position,
        }
    }

    /// Appends a record even if the queue is full. Only for the few records of a whole run that
    /// must not be dropped.
    pub(crate) fn force_push(&self, record: R) {
        self.shared.append(Job::Record(record));
    }

    /// Counts entries as dropped, and marks their place with a gap.
    pub fn push_gap(&self, missing: u64) {
        self.shared.dropped.increment(missing);
        self.shared.append(Job::Gap(missing));
    }

    /// Blocks until all records so far are written. Fails if the writer is stalled or far behind.
    pub fn flush(&self) -> Result<(), FlushError> {
        self.shared.progress.flush()
    }
}

impl<R> Drop for WriteQueue<R> {
    fn drop(&mut self) {
        self.shared.backlog.lock().is_closed = true;
        self.shared.backlog_changed.notify_one();
    }
}

impl<R: Record> Shared<R> {
    /// Appends a job, and returns the position of its end.
    fn append(&self, job: Job<R>) -> u64 {
        let mut backlog = self.backlog.lock();

        // Gaps in a row become one, or they would fill the memory instead of the records.
        if let Job::Gap(more) = &job
            && let Some(Job::Gap(missing)) = backlog.jobs.back_mut()
        {
            *missing += more;
            return self.progress.positions.lock().queued;
        }

        let position = self.progress.add_queued(job.bytes());
        backlog.jobs.push_back(job);
        self.backlog_changed.notify_one();
        position
    }

    /// The writer thread: passes all jobs to the sink, until the queue is closed and empty.
    fn run(&self, mut sink: impl Sink<R>) {
        // Dropped entries that no gap in the sink shows yet.
        let mut missing = 0;

        while let Some(job) = self.next_job() {
            let bytes = job.bytes();
            if let Job::Gap(dropped) = &job {
                missing += dropped;
            }
            if missing > 0 && sink.write_gap(missing, &self.progress).is_ok() {
                missing = 0;
            }

            if let Job::Record(record) = job {
                let entries = record.entries();
                if sink.write(record, &self.progress).is_err() {
                    self.dropped.increment(entries);
                    missing += entries;
                }
            }
            self.progress.add_written(bytes);
        }
    }

    /// Waits for the oldest job. `None` if there will be no more.
    fn next_job(&self) -> Option<Job<R>> {
        let mut backlog = self.backlog.lock();
        while backlog.jobs.is_empty() && !backlog.is_closed {
            self.backlog_changed.wait(&mut backlog);
        }
        backlog.jobs.pop_front()
    }
}

/// The place of a record in its queue.
#[must_use = "a producer that does not wait can fill the memory"]
pub struct Ticket {
    progress: Arc<WriteProgress>,
    limits: QueueLimits,
    /// The end of the record. 0 if it was dropped, so that there is nothing to wait for.
    position: u64,
}

impl Ticket {
    /// Blocks until the record is within the capacity of the queue, or the writer is stalled.
    pub fn wait_for_room(self) {
        self.progress.wait(self.room());
    }

    /// Waits like [`Self::wait_for_room`], and then until the record is written. The second wait
    /// ends early if the writer pauses for a second. The record then stays in the queue.
    pub async fn written(self) {
        let written = Goal {
            position: self.position,
            stall_timeout: REQUEST_STALL_TIMEOUT,
            deadline: None,
        };
        self.progress.wait_async(self.room()).await;
        self.progress.wait_async(written).await;
    }

    fn room(&self) -> Goal {
        Goal {
            position: self.position.saturating_sub(self.limits.capacity),
            stall_timeout: self.limits.stall_timeout,
            deadline: None,
        }
    }
}

/// How far the writer of a queue has come, and when it last made progress.
pub struct WriteProgress {
    positions: Mutex<Positions>,
    /// Notified when a job is done.
    advanced: Condvar,
    /// Tasks are scheduled fairly to wait on a blocking thread, so that all of them need only one.
    waiting_permit: Arc<Semaphore>,
}

/// A position is the sum of the bytes of all jobs up to some point.
struct Positions {
    /// The end of the newest job.
    queued: u64,
    /// The end of the last job that is done.
    written: u64,
    last_progress: Instant,
}

/// The position that somebody waits for, and when to give up.
#[derive(Clone, Copy)]
struct Goal {
    position: u64,
    stall_timeout: Duration,
    deadline: Option<Instant>,
}

impl Positions {
    /// For how long to go on waiting, unless the writer makes progress. `None` if the wait is over.
    fn time_left(&self, goal: Goal) -> Option<Duration> {
        if self.written >= goal.position {
            return None;
        }

        let stalled_at = self.last_progress + goal.stall_timeout;
        let end = goal.deadline.unwrap_or(stalled_at).min(stalled_at);
        end.checked_duration_since(now())
    }
}

impl WriteProgress {
    fn new() -> Self {
        Self {
            positions: Mutex::new(Positions {
                queued: 0,
                written: 0,
                last_progress: now(),
            }),
            advanced: Condvar::new(),
            waiting_permit: Arc::new(Semaphore::new(1)),
        }
    }

    /// Says that the writer has done a part of a long job, so that it does not count as stalled.
    pub fn report(&self) {
        self.positions.lock().last_progress = now();
    }

    /// Notes a new job, and returns the position of its end.
    fn add_queued(&self, bytes: u64) -> u64 {
        let mut positions = self.positions.lock();
        // The time in which the writer had nothing to do is no stall.
        if positions.written == positions.queued {
            positions.last_progress = now();
        }
        positions.queued += bytes;
        positions.queued
    }

    fn add_written(&self, bytes: u64) {
        let mut positions = self.positions.lock();
        positions.written += bytes;
        positions.last_progress = now();
        self.advanced.notify_all();
    }

    fn must_drop(&self, limits: QueueLimits) -> bool {
        let positions = self.positions.lock();
        let backlog = positions.queued - positions.written;
        let is_stalled = now() - positions.last_progress >= limits.stall_timeout;
        backlog >= limits.capacity * if is_stalled { 1 } else { OVERFLOW_FACTOR }
    }

    /// Blocks until the writer has reached the goal, or the goal times out. Returns whether it was
    /// reached.
    fn wait(&self, goal: Goal) -> bool {
        let mut positions = self.positions.lock();
        while let Some(time_left) = positions.time_left(goal) {
            self.advanced.wait_for(&mut positions, time_left);
        }
        positions.written >= goal.position
    }

    /// Like [`Self::wait`], for a task. It does not use tokio's timers, because a simulated clock
    /// would run ahead of the real thread that writes.
    async fn wait_async(self: &Arc<Self>, goal: Goal) {
        if self.is_wait_over(goal) {
            return;
        }

        let permit = self.waiting_permit.clone().acquire_owned().await;
        if self.is_wait_over(goal) {
            return;
        }

        let progress = self.clone();
        let waiting = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            progress.wait(goal)
        });
        // An error means that the node stops. It then flushes the queue.
        let _ = waiting.await;
    }

    fn is_wait_over(&self, goal: Goal) -> bool {
        self.positions.lock().time_left(goal).is_none()
    }

    fn flush(&self) -> Result<(), FlushError> {
        let goal = Goal {
            position: self.positions.lock().queued,
            stall_timeout: FLUSH_STALL_TIMEOUT,
            deadline: Some(now() + FLUSH_TIMEOUT),
        };
        if self.wait(goal) {
            Ok(())
        } else {
            Err(FlushError)
        }
    }
}

/// Blocks until all queues of this process are written, but not without end. Call it before the
/// process ends.
pub fn flush_write_queues() {
    let writers = WRITERS.lock().clone();

    // The log starts first. It is flushed last, because the other writers may log.
    for writer in writers.iter().rev().filter_map(Weak::upgrade) {
        // There is nobody left to tell.
        let _ = writer.flush();
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "a writer thread runs in real time, also while a test has paused the clock"
)]
fn now() -> Instant {
    Instant::now()
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

    use futures_util::{FutureExt, future::join_all};

    use super::*;

    const RECORD_BYTES: usize = 1_000;
    /// Three records make a queue full.
    const CAPACITY: u64 = 3 * RECORD_BYTES as u64;
    const NEVER: Duration = Duration::from_secs(3_600);
    /// The sink fails to write the record with this number.
    const UNWRITABLE: u64 = u64::MAX;

    /// A record with its number, or a gap with its size.
    #[derive(Debug, PartialEq)]
    enum Written {
        Record(u64),
        Gap(u64),
    }

    impl Record for u64 {
        fn heap_bytes(&self) -> usize {
            RECORD_BYTES
        }

        fn entries(&self) -> u64 {
            1
        }
    }

    /// Each write blocks until the test receives it.
    impl Sink<u64> for SyncSender<Written> {
        fn write(&mut self, number: u64, _: &WriteProgress) -> io::Result<()> {
            if number == UNWRITABLE {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.send(Written::Record(number)).map_err(io::Error::other)
        }

        fn write_gap(&mut self, missing: u64, _: &WriteProgress) -> io::Result<()> {
            self.send(Written::Gap(missing)).map_err(io::Error::other)
        }
    }

    fn start(stall_timeout: Duration) -> (WriteQueue<u64>, Receiver<Written>) {
        let limits = QueueLimits {
            capacity: CAPACITY,
            stall_timeout,
        };
        let (sink, output) = sync_channel(0);
        let queue =
            WriteQueue::start(QueueKind::Log, limits, sink, &Meter::default()).expect("a thread");
        (queue, output)
    }

    fn backlog_bytes(queue: &WriteQueue<u64>) -> u64 {
        let positions = queue.shared.progress.positions.lock();
        positions.queued - positions.written
    }

    /// Makes the last progress of the writer older by `age`.
    fn age_progress(queue: &WriteQueue<u64>, age: Duration) {
        queue.shared.progress.positions.lock().last_progress -= age;
    }

    #[test]
    fn a_slow_writer_slows_the_producer_down_and_drops_nothing() {
        let (queue, output) = start(NEVER);
        let progress = queue.shared.progress.clone();
        let producer = thread::spawn(move || {
            for number in 0..200 {
                queue.push(number).wait_for_room();
                assert!(backlog_bytes(&queue) <= CAPACITY);
            }
        });

        // The writer gets on only when the queue is full.
        let limits = QueueLimits {
            capacity: CAPACITY,
            stall_timeout: Duration::ZERO,
        };
        for number in 0..200 {
            while !progress.must_drop(limits) && !producer.is_finished() {
                thread::yield_now();
            }
            assert_eq!(output.recv(), Ok(Written::Record(number)));
        }

        producer.join().expect("the queue kept its bound");
        assert_eq!(output.iter().next(), None);
    }

    #[test]
    fn a_stalled_writer_blocks_nobody_and_leaves_a_gap_in_the_right_place() {
        let (queue, output) = start(Duration::from_millis(10));

        for number in 0..100 {
            queue.push(number).wait_for_room();
        }
        assert!(backlog_bytes(&queue) < CAPACITY + RECORD_BYTES as u64);
        queue.force_push(100);
        drop(queue);

        let expected = [
            Written::Record(0),
            Written::Record(1),
            Written::Record(2),
            Written::Gap(97),
            Written::Record(100),
        ];
        assert_eq!(Vec::from_iter(output), expected);
    }

    #[test]
    fn producers_that_do_not_wait_cannot_fill_the_memory() {
        let (queue, output) = start(NEVER);

        for number in 0..1_000 {
            drop(queue.push(number));
        }
        assert!(backlog_bytes(&queue) < (OVERFLOW_FACTOR + 1) * CAPACITY);
        drop(queue);

        let written = Vec::from_iter(output);
        let records = written.len() as u64 - 1;
        assert_eq!(written.last(), Some(&Written::Gap(1_000 - records)));
    }

    #[test]
    fn neither_an_idle_writer_nor_a_long_job_with_progress_is_stalled() {
        let stall_timeout = Duration::from_secs(60);
        let (queue, output) = start(stall_timeout);

        age_progress(&queue, stall_timeout);
        for number in 0..5 {
            drop(queue.push(number));
        }

        age_progress(&queue, stall_timeout);
        queue.shared.progress.report();
        drop(queue.push(5));

        drop(queue);
        assert!(output.into_iter().eq((0..6).map(Written::Record)));
    }

    #[test]
    fn a_record_that_cannot_be_written_leaves_a_gap() {
        let (queue, output) = start(NEVER);

        for number in [1, UNWRITABLE, 2] {
            drop(queue.push(number));
        }
        drop(queue);

        let expected = [Written::Record(1), Written::Gap(1), Written::Record(2)];
        assert_eq!(Vec::from_iter(output), expected);
    }

    #[test]
    fn a_flush_fails_while_the_writer_is_stalled() {
        let (queue, _output) = start(NEVER);
        assert!(queue.flush().is_ok());

        queue.push(1).wait_for_room();
        age_progress(&queue, FLUSH_STALL_TIMEOUT);
        assert!(queue.flush().is_err());
    }

    #[test]
    fn waiting_tasks_share_one_blocking_thread() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .max_blocking_threads(2)
            .build()
            .expect("a runtime");
        let (queue, output) = start(NEVER);

        let written = runtime.block_on(async {
            let mut waiting = join_all((0..20).map(|number| queue.push(number).written()));
            assert!((&mut waiting).now_or_never().is_none());

            // The writer gets on only if the second thread is free.
            let reading = tokio::task::spawn_blocking(move || output.iter().take(20).count());
            waiting.await;
            reading.await
        });
        assert_eq!(written.expect("reads"), 20);
    }
}
