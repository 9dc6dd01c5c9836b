//! Runs the engine in a process: its lock, clock, files and sockets. Start at [`Runtime`].
//!
//! - `node_lock.rs`: the node handles one input at a time. Work under the lock is bounded and never waits. A panic under the
//!   lock ends the process, because a broken node would give wrong answers.
//! - `encoder.rs` encodes the lists for pushes, outside that lock.
//! - `connection/`: the connection table, outbound streams, and `idle_ejector.rs`, which expels idle connections.
//! - `data_dir.rs`, `journal.rs`, `clock_ceiling.rs`, `node_id.rs`: what a node persists outside of Raft.
//! - `probe/` runs TCP, HTTP and MySQL health checks.
//! - `source_limit.rs` limits each source address, and `fair_share.rs` divides resources among users.
//! - `metrics/` exports to Prometheus.

mod clock;
mod clock_ceiling;
mod committed;
pub mod connection;
mod data_dir;
pub mod durable;
mod encoder;
mod fair_share;
mod journal;
mod log;
mod memory;
pub mod metrics;
mod node_id;
mod node_lock;
pub mod probe;
mod source_limit;
mod task;

use std::{
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

pub use clock::Clock;
pub use clock_ceiling::CeilingError;
pub use data_dir::{DataDir, DataDirError};
pub use fair_share::{FairQueue, KeyedLock, Party, Quota, Share, Turn};
pub use log::{Log, LogError};
pub use memory::release_memory;
pub use node_id::{NodeIdFileError, draw_bits};
use parking_lot::Mutex;
use roster_engine::{
    membership::Cluster,
    node::{Input, MemberDetail, Membership, Node, NodeError, NodeSettings, Output, Reader, Reply, Stats},
    registry::TraceEntry,
};
use roster_model::{Millis, SteadyTime, Tick, limits};
pub use source_limit::{FairLimit, LogLimit, Source};
pub use task::propagate_panic;
use tokio::sync::{Notify, watch};

use crate::{encoder::Encoder, node_lock::NodeLock};

/// The node of this process, for use from all threads.
pub struct Runtime {
    clock: Clock,
    /// The highest ceiling so far, see [`Runtime::persist_clock_ceiling`].
    ceiling: AtomicU64,
    /// The time of a faster clock in the cluster that this node shall follow.
    asked: AtomicU64,
    /// Notified when `asked` was raised.
    ask: Notify,
    locked: NodeLock,
    reader: Arc<Reader>,
    /// The statistics after the last input.
    stats: Mutex<Stats>,
    /// The members as this node sees them.
    cluster: watch::Sender<Arc<Cluster>>,
    wake: Notify,
    /// Notified while [`Runtime::ended_overrides`] has something to return.
    override_ended: Notify,
    /// Notified when something happens that [`Runtime::take_trace`] returns.
    happened: Notify,
    /// Whether it was notified since the last call of [`Runtime::take_trace`].
    is_trace_announced: AtomicBool,
}

impl Runtime {
    /// Starts the runtime of a new node. New timestamps are above those of the last run, and the next ceiling is on disk when
    /// this returns.
    pub fn start(settings: NodeSettings, membership: Membership, data: &DataDir) -> Result<Arc<Self>, CeilingError> {
        Self::start_by(Clock::new(), settings, membership, data)
    }

    /// Like [`Runtime::start`], with another clock.
    pub fn start_by(
        clock: Clock,
        settings: NodeSettings,
        membership: Membership,
        data: &DataDir,
    ) -> Result<Arc<Self>, CeilingError> {
        let stored = clock_ceiling::load(&data.path)?;
        let node = Node::new(settings, membership, clock.now(), stored);
        let runtime = Arc::new(Self {
            reader: node.reader().clone(),
            stats: Mutex::new(node.stats()),
            cluster: watch::Sender::new(node.cluster().clone()),
            locked: NodeLock::new(node),
            clock,
            ceiling: AtomicU64::new(stored),
            asked: AtomicU64::new(0),
            ask: Notify::new(),
            wake: Notify::new(),
            override_ended: Notify::new(),
            happened: Notify::new(),
            is_trace_announced: AtomicBool::new(false),
        });
        runtime.raise_ceiling(data)?;
        Ok(runtime)
    }

    /// The clock that the node's inputs are stamped with.
    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Gives the node one input and returns its reply. Other outputs are passed on by [`Runtime::dispatch`].
    pub fn handle(&self, input: Input) -> Result<Reply, NodeError> {
        let (reply, wake) = {
            let mut locked = self.locked.hold(&self.clock);
            let reply = locked.node.handle(self.clock.now(), input);
            self.publish(&locked.node);
            let deadline = locked.node.next_deadline();
            let earlier = deadline.is_some_and(|at| locked.armed.is_none_or(|armed| at < armed));
            if earlier {
                locked.armed = deadline;
            }
            (reply, earlier)
        };
        if wake {
            self.wake.notify_one();
        }
        reply
    }

    /// The current hybrid time.
    pub fn time(&self) -> Millis {
        self.locked.hold(&self.clock).node.time(self.clock.now())
    }

    /// The steady time at a tick.
    pub fn steady_time(&self, at: Tick) -> SteadyTime {
        self.locked.hold(&self.clock).node.steady_time(at)
    }

    /// The other members, with what this node lacks of them and they of it.
    pub fn members(&self) -> Vec<MemberDetail> {
        self.locked.hold(&self.clock).node.member_details(self.clock.tick())
    }

    /// For reads that do not need the node's lock.
    pub fn reader(&self) -> &Reader {
        &self.reader
    }

    /// The current members of the cluster. Does not need the node's lock.
    pub fn cluster(&self) -> Arc<Cluster> {
        self.cluster.borrow().clone()
    }

    /// A channel that gets each change of the members.
    pub fn cluster_changes(&self) -> watch::Receiver<Arc<Cluster>> {
        self.cluster.subscribe()
    }

    /// Updates the copies that can be read without the lock.
    fn publish(&self, node: &Node) {
        *self.stats.lock() = node.stats();
        if !Arc::ptr_eq(&self.cluster.borrow(), node.cluster()) {
            self.cluster.send_replace(node.cluster().clone());
        }
        if !node.ended_overrides().is_empty() {
            self.override_ended.notify_one();
        }
        if node.has_trace() && !self.is_trace_announced.swap(true, Ordering::Relaxed) {
            self.happened.notify_one();
        }
    }

    /// Waits until something happened since the last call of [`Runtime::take_trace`].
    pub async fn happened(&self) {
        self.happened.notified().await;
    }

    /// Puts what happened since the last call into `entries`, which must be empty. Returns how many entries were lost since then.
    pub fn take_trace(&self, entries: &mut Vec<TraceEntry>) -> u64 {
        let mut locked = self.locked.hold(&self.clock);
        self.is_trace_announced.store(false, Ordering::Relaxed);
        locked.node.take_trace(entries)
    }

    /// The current statistics of the node.
    pub fn stats(&self) -> Stats {
        let longest_hold = self.locked.longest_hold();
        Stats { longest_hold, ..*self.stats.lock() }
    }

    /// Calls `deliver` for each output of the node but [`Output::Encode`], until `shutdown` completes.
    pub async fn dispatch(&self, mut deliver: impl FnMut(Output), shutdown: impl Future<Output = ()>) {
        tokio::pin!(shutdown);
        let (mut outputs, mut encoder) = (Vec::new(), Encoder::new(self.reader.clone()));
        loop {
            let deadline = self.poll(encoder.results(), &mut outputs);
            let busy = !outputs.is_empty() || deadline.is_some_and(|deadline| deadline <= self.clock.tick());
            for output in outputs.drain(..) {
                match output {
                    Output::Encode(task) => encoder.add(self.clock.tick(), task),
                    other => deliver(other),
                }
            }
            if busy {
                // When there is much to do, requests get their turn between the rounds.
                tokio::task::yield_now().await;
            }
            tokio::select! {
                biased;
                () = &mut shutdown => return,
                () = encoder.finished() => {}
                () = self.wake.notified() => {}
                () = self.clock.sleep_until(deadline) => {}
            }
        }
    }

    fn poll(&self, encoded: impl Iterator<Item = Input>, outputs: &mut Vec<Output>) -> Option<Tick> {
        let mut locked = self.locked.hold(&self.clock);
        for input in encoded {
            let reply = locked.node.handle(self.clock.now(), input);
            debug_assert!(reply.is_ok(), "the node never refuses `Input::Encoded`");
        }
        locked.node.poll(self.clock.now(), outputs);
        self.publish(&locked.node);
        locked.armed = locked.node.next_deadline();
        let armed = locked.armed;
        // A waiting request gets the lock now. Otherwise this task could take it again many times before the request gets it.
        locked.unlock_fair();
        armed
    }

    /// Raises the ceiling soon, so that the clock of this node can follow a faster one.
    pub fn ask_ceiling(&self, ceiling: Millis) {
        self.asked.fetch_max(ceiling, Ordering::Relaxed);
        self.ask.notify_one();
    }

    /// Keeps the stored ceiling ahead of the clock, and frees encoded lists that were not read lately. Never completes.
    ///
    /// No timestamp is above the stored ceiling, so timestamps can start above it after a restart. If the disk fails,
    /// timestamps go on without a stored ceiling. They could only be repeated after a restart with a clock that was set back.
    /// Timestamps that stand still would be worse, because clients ignore lists with old timestamps.
    pub async fn persist_clock_ceiling(self: Arc<Self>, data: Arc<DataDir>) {
        loop {
            tokio::select! {
                () = tokio::time::sleep(CEILING_PERIOD) => {}
                () = self.ask.notified() => {}
            }
            self.reader.views().forget_unread(self.clock.tick());
            let (runtime, data) = (self.clone(), data.clone());
            let raised = tokio::task::spawn_blocking(move || runtime.raise_ceiling(&data)).await;
            match raised {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    tracing::warn!(%error, "cannot store the clock ceiling; timestamps may be repeated after a restart");
                }
                Err(ended) => propagate_panic(Err(ended)),
            }
        }
    }

    /// Stores a ceiling that is above all timestamps until the next call. The ceiling is never lowered.
    fn raise_ceiling(&self, data: &DataDir) -> Result<(), CeilingError> {
        let ahead = self.time().max(self.asked.load(Ordering::Relaxed)) + limits::CEILING_AHEAD_MILLIS;
        let ceiling = ahead.max(self.ceiling.fetch_max(ahead, Ordering::Relaxed));
        let stored = clock_ceiling::store(&data.path, ceiling);
        // Used even if it could not be stored, see `persist_clock_ceiling`.
        let raised = self.handle(Input::CeilingStored(ceiling));
        debug_assert!(raised.is_ok(), "the node never refuses `Input::CeilingStored`");
        stored
    }
}

/// How often the ceiling is raised. The rest of [`limits::CEILING_AHEAD_MILLIS`] is the time that a slow disk may need.
const CEILING_PERIOD: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use roster_model::NodeId;

    use super::*;

    pub(crate) fn start(data: &DataDir) -> Arc<Runtime> {
        Runtime::start(NodeSettings::DEFAULT, Membership::alone(NodeId(1), "n1:8848"), data).expect("starts")
    }

    fn stored(data: &DataDir) -> Millis {
        clock_ceiling::load(&data.path).expect("readable")
    }

    /// Once, clients dropped all lists after two restarts in a row: the ceiling was ahead by as long as the node had been up,
    /// and the next run started by storing a lower one.
    #[tokio::test]
    async fn the_ceiling_stays_near_the_clock_and_never_falls_over_restarts() {
        let directory = tempfile::tempdir().expect("a directory");
        let data = DataDir::open(directory.path()).expect("usable");
        let mut highest = 0;
        for _ in 0..3 {
            let runtime = start(&data);
            let began = stored(&data);
            assert!(began > highest, "stamps of this run are above those of the last");
            for _ in 0..100 {
                runtime.raise_ceiling(&data).expect("storable");
            }
            highest = stored(&data);
            let ahead = limits::CEILING_AHEAD_MILLIS;
            let expected = runtime.time() + ahead;
            assert!(highest >= began && highest <= expected, "{highest} is no more than {ahead} ahead of stamps");
        }
    }

    #[tokio::test]
    async fn a_hold_for_reading_is_measured_too() {
        let directory = tempfile::tempdir().expect("a directory");
        let data = DataDir::open(directory.path()).expect("usable");
        let runtime = start(&data);
        let longest = runtime.stats().longest_hold;
        let hold = runtime.locked.hold(&runtime.clock);
        let end = runtime.clock.elapsed() + Duration::from_micros(longest + 1);
        while runtime.clock.elapsed() < end {}
        drop(hold);
        assert!(runtime.stats().longest_hold > longest);
    }
}
