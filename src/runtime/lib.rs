//! Runs the engine in a process: its lock, clock, files and sockets. Start at [`Runtime`].
//!
//! Follow one registration. The client's socket has an entry in the connection table, and if the
//! node is saturated, admission control makes the connection wait for its turn. The API decodes the
//! request into an input for [`Runtime::handle`], which takes the node's lock, passes the input and
//! the current time to the engine, and returns the engine's reply. Now a push is due, so `handle`
//! wakes the dispatcher, [`Runtime::dispatch`]. The dispatcher polls the engine, has the new
//! instance list encoded outside the lock, and hands each push to the server, which queues it on
//! the subscriber's connection. A few seconds later the journal writes the new instance to disk.
//!
//! - `node_lock.rs`: the node handles one input at a time. Work under the lock is bounded and never
//!   waits. A panic under the lock ends the process, because a broken node would give wrong
//!   answers.
//! - `encoder.rs` encodes the lists for pushes, outside that lock.
//! - `connection/`: the connection table, outbound streams, and `idle_ejector.rs`, which expels
//!   idle connections.
//! - `data_dir.rs`, `journal.rs`, `clock_ceiling.rs`, `node_id.rs`: what a node persists outside of
//!   Raft.
//! - `write_queue.rs`, `read_limit.rs`: no request waits without end for a file or for the log.
//! - `admission/` divides the CPU time of a saturated node among its callers.
//! - `probe/` runs TCP, HTTP and MySQL health checks.
//! - `source_limit.rs` limits each source address, and `fair_share.rs` divides resources among
//!   users. `open_files.rs` keeps files for the store.
//! - `metrics/` exports to Prometheus.

pub mod admission;
mod clock;
mod clock_ceiling;
mod committed;
pub mod connection;
mod data_dir;
mod encoder;
mod fair_share;
mod journal;
mod log;
mod memory;
pub mod metrics;
mod node_id;
mod node_lock;
mod open_files;
pub mod probe;
mod read_limit;
mod source_limit;
mod task;
pub mod write_queue;

use std::{
    future::Future,
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

pub use clock::Clock;
pub use clock_ceiling::CeilingError;
use compact_str::CompactString;
pub use data_dir::{DataDir, DataDirError};
pub use fair_share::{FairPermit, FairQueue, KeyedLock, Level, Quota, QuotaKey, Share};
pub use log::{AUDIT_TARGET, Log, LogError, LogFilter, Quoted};
pub use memory::{MemoryLimit, release_memory};
pub use node_id::{NodeIdFileError, random_bits};
pub use open_files::OpenFileShares;
pub use read_limit::ReadLimit;
use roster_engine::{
    membership::Cluster,
    node::{
        DryRun, Input, MemberDetail, Membership, NamespaceStats, Node, NodeError, NodeSettings,
        Output, QuotaStats, Reader, Reply, Stats,
    },
    registry::TraceEntry,
    serving::{BlockedPort, ClientPort, PortState, ServingPolicy},
    state_machine::State,
};
use roster_model::{HealthReport, Millis, Now, SteadyTime, Tick, limits};
pub use source_limit::{FairLimit, LogLimit, Source};
pub use task::propagate_panic;
use tokio::sync::{Notify, watch};

use crate::{
    admission::Admission,
    encoder::Encoder,
    metrics::Meter,
    node_lock::{NodeGuard, NodeLock},
};

/// The node of this process, for use from all threads.
pub struct Runtime {
    clock: Clock,
    meter: Meter,
    /// The highest clock ceiling so far: the upper limit for timestamps. See
    /// [`Runtime::persist_clock_ceiling`].
    ceiling: AtomicU64,
    /// The time of a faster clock in the cluster that this node shall follow.
    requested_ceiling: AtomicU64,
    /// Notified when `requested_ceiling` was raised.
    ceiling_requested: Notify,
    locked: NodeLock,
    admission: Arc<Admission>,
    /// Shared by the namespaces, so that the probes that hang in one leave room for the others.
    probe_sockets: Arc<Quota<CompactString>>,
    /// The tick at which the dispatcher last polled the engine.
    polled: AtomicU64,
    reader: Arc<Reader>,
    /// The members as this node sees them.
    cluster: watch::Sender<Arc<Cluster>>,
    /// What this node answers. The reader has each policy before this channel does.
    policy: watch::Sender<Arc<ServingPolicy>>,
    /// Wakes the dispatcher when an input has made something due earlier than the dispatcher
    /// planned to poll.
    wake: Notify,
    /// Notified while [`Runtime::ended_overrides`] has something to return.
    override_ended: Notify,
    /// Notified when the engine has new entries for [`Runtime::take_trace`].
    happened: Notify,
    /// Whether `happened` was notified since the last call of [`Runtime::take_trace`], so that a
    /// burst of entries notifies only once.
    is_trace_announced: AtomicBool,
}

impl Runtime {
    /// Creates the engine and its runtime. Nothing is sent until the caller runs `dispatch`. Reads
    /// and rewrites the clock file, so that new timestamps are above those of the last run, and
    /// fails if that is not possible.
    pub fn start(
        settings: NodeSettings,
        membership: Membership,
        data: &DataDir,
    ) -> Result<Arc<Self>, CeilingError> {
        Self::start_with(Clock::new(), Meter::default(), settings, membership, data)
    }

    /// Creates the engine and its runtime like [`Runtime::start`], but with a `clock` that a test
    /// controls, or a `meter` that the log of the process already uses.
    pub fn start_with(
        clock: Clock,
        meter: Meter,
        settings: NodeSettings,
        membership: Membership,
        data: &DataDir,
    ) -> Result<Arc<Self>, CeilingError> {
        let stored = clock_ceiling::load(&data.path)?;
        let node = Node::new(settings, membership, clock.now(), stored);

        let runtime = Arc::new(Self {
            reader: node.reader().clone(),
            cluster: watch::Sender::new(node.cluster().clone()),
            policy: watch::Sender::new(node.policy().clone()),
            locked: NodeLock::new(node),
            admission: Arc::default(),
            probe_sockets: Quota::new(OpenFileShares::of_process().probes),
            polled: AtomicU64::new(0),
            clock,
            meter,
            ceiling: AtomicU64::new(stored),
            requested_ceiling: AtomicU64::new(0),
            ceiling_requested: Notify::new(),
            wake: Notify::new(),
            override_ended: Notify::new(),
            happened: Notify::new(),
            is_trace_announced: AtomicBool::new(false),
        });

        runtime.raise_ceiling(data)?;
        Ok(runtime)
    }

    /// The level of the namespace with the most health checks in progress.
    pub fn probe_level(&self) -> Option<Level<CompactString>> {
        self.probe_sockets.fullest()
    }

    /// The clock that the node's inputs are stamped with.
    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    /// The metrics of this node.
    pub fn meter(&self) -> &Meter {
        &self.meter
    }

    /// Passes one input to the engine and returns its reply. Blocks the thread until it has the
    /// node's lock. Pushes and other outputs are sent later, by [`Runtime::dispatch`].
    pub fn handle(&self, input: Input) -> Result<Reply, NodeError> {
        self.with_node(|node, now| node.handle(now, input))
    }

    /// Passes one input to the engine and returns its reply. Unlike [`Runtime::handle`], it lets
    /// another thread wait if the node's lock is taken. This is for threads that must not block,
    /// such as that of Raft.
    pub async fn handle_without_blocking(
        self: &Arc<Self>,
        input: Input,
    ) -> Result<Reply, NodeError> {
        self.when_unlocked(|runtime, locked| {
            runtime.run_locked(locked, |node, now| node.handle(now, input))
        })
        .await
    }

    /// Runs `work` under the node's lock and returns its result, without making this thread wait
    /// for the lock. If the lock is free, `work` runs here at once. Otherwise a blocking thread
    /// waits for the lock and runs `work`.
    async fn when_unlocked<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self, NodeGuard<'_>) -> T + Send + 'static,
    ) -> T {
        if let Some(locked) = self.locked.try_lock(&self.clock) {
            return work(self, locked);
        }
        let runtime = self.clone();
        match tokio::task::spawn_blocking(move || {
            work(&runtime, runtime.locked.lock(&runtime.clock))
        })
        .await
        {
            Ok(result) => result,
            // A panic under the lock ends the process. So the async runtime is shutting down, and
            // drops this task too.
            Err(_) => std::future::pending().await,
        }
    }

    /// Takes the node's lock and calls `work` with the engine and the current time, so that it can
    /// pass several inputs.
    fn with_node<T>(&self, work: impl FnOnce(&mut Node, Now) -> T) -> T {
        self.run_locked(self.locked.lock(&self.clock), work)
    }

    /// Lets `work` pass inputs to the engine, and releases the lock. Wakes the dispatcher if the
    /// engine now has work that is due before the dispatcher would wake by itself.
    fn run_locked<T>(
        &self,
        mut locked: NodeGuard<'_>,
        work: impl FnOnce(&mut Node, Now) -> T,
    ) -> T {
        let reply = work(&mut locked.node, self.clock.now());
        self.publish(&locked.node);
        let deadline = locked.node.next_deadline();
        let wake =
            deadline.is_some_and(|at| locked.next_poll.is_none_or(|next_poll| at < next_poll));
        if wake {
            locked.next_poll = deadline;
        }
        drop(locked);
        if wake {
            self.wake.notify_one();
        }
        reply
    }

    /// The admission control of this node.
    pub fn admission(&self) -> &Arc<Admission> {
        &self.admission
    }

    /// Whether the dispatcher has polled the engine recently, for liveness checks. The dispatcher
    /// is exempt from admission control, so an overloaded node counts as live, and a node that
    /// hangs does not.
    pub fn is_live(&self) -> bool {
        self.clock
            .tick()
            .since(Tick(self.polled.load(Ordering::Relaxed)))
            < 3 * IDLE_POLL_MILLIS
    }

    /// The current time of the hybrid clock, in milliseconds since 1970. Unlike the wall clock, it
    /// never goes back. Takes the node's lock.
    pub fn time(&self) -> Millis {
        self.locked.lock(&self.clock).node.time(self.clock.now())
    }

    /// Converts a tick of this process to steady time: monotonic time with a start that all nodes
    /// share. Takes the node's lock.
    pub fn steady_time(&self, at: Tick) -> SteadyTime {
        self.locked.lock(&self.clock).node.steady_time(at)
    }

    /// The other members, each with the state of the replication in both directions. Takes the
    /// node's lock.
    pub fn members(&self) -> Vec<MemberDetail> {
        self.locked
            .lock(&self.clock)
            .node
            .member_details(self.clock.tick())
    }

    /// Begins a dry run on this node's data, and on the `state` of its Raft group. Takes the node's
    /// lock.
    pub fn dry_run(&self, state: State) -> DryRun {
        self.locked.lock(&self.clock).node.dry_run(state)
    }

    /// The reader of the registry, which answers queries without the node's lock.
    pub fn reader(&self) -> &Reader {
        &self.reader
    }

    /// The current members of the cluster. Does not need the node's lock.
    pub fn cluster(&self) -> Arc<Cluster> {
        self.cluster.borrow().clone()
    }

    /// Subscribes to the members of the cluster and the phase of this node. A slow receiver sees
    /// only the newest state, not each change.
    pub fn cluster_changes(&self) -> watch::Receiver<Arc<Cluster>> {
        self.cluster.subscribe()
    }

    /// What this node answers now. Does not need the node's lock.
    pub fn policy(&self) -> Arc<ServingPolicy> {
        self.reader.policy()
    }

    /// Subscribes to the serving policy, as each open stream must. A slow receiver sees only the
    /// newest policy.
    pub fn policy_changes(&self) -> watch::Receiver<Arc<ServingPolicy>> {
        self.policy.subscribe()
    }

    /// Waits until the serving policy meets a condition. There is no timeout.
    pub async fn wait_for_policy(&self, condition: fn(&ServingPolicy) -> bool) {
        // This fails only without a sender, and `self` holds it.
        let mut changes = self.policy_changes();
        let _ = changes.wait_for(|policy| condition(policy)).await;
    }

    /// Returns the sockets of a port as soon as [`ServingPolicy::is_open`].
    ///
    /// Sockets that are `bound` already stay so for a second, which covers an ordinary start. After
    /// that the port refuses connections, until `bind` opens it again. Another process may have
    /// taken it meanwhile, so `bind` is retried, and the serving policy is told of each state.
    pub async fn open_port<S>(
        &self,
        port: ClientPort,
        address: SocketAddr,
        bound: Option<S>,
        bind: impl Fn(SocketAddr) -> io::Result<S>,
    ) -> S {
        let opened = || self.wait_for_policy(ServingPolicy::is_open);
        let report = |state| {
            let reply = self.handle(Input::Port(port, state));
            debug_assert!(reply.is_ok(), "the node never rejects `Input::Port`");
        };

        if let Some(sockets) = bound
            && tokio::time::timeout(PORT_PAUSE, opened()).await.is_ok()
        {
            return sockets;
        }

        loop {
            // This keeps the node unready until the port is bound. Even a moment of readiness
            // would let a rollout go on.
            report(PortState::Closed);
            opened().await;

            let mut has_failed = false;
            while self.policy().is_open() {
                let error = match bind(address) {
                    Ok(sockets) => {
                        if has_failed {
                            tracing::info!(%address, "the port is open again");
                        }
                        report(PortState::Open);
                        return sockets;
                    }
                    Err(error) => error,
                };

                if !has_failed {
                    tracing::error!(%address, %error, "cannot open a port again; retrying");
                    has_failed = true;
                }
                report(PortState::Blocked(BlockedPort {
                    number: address.port(),
                    cause: error.to_string().into(),
                }));
                tokio::time::sleep(PORT_PAUSE).await;
            }
        }
    }

    /// Completes the part of a health report that the Raft group knows with the facts of the
    /// engine.
    pub fn health_report(&self, raft: HealthReport) -> HealthReport {
        let policy = self.policy();
        HealthReport {
            is_recovered: policy.persistent.is_served(),
            is_ready: policy.is_ready,
            blocked_ports: policy
                .blocked_ports
                .iter()
                .map(|port| port.number)
                .collect(),
            is_cut_off: self.cluster().is_cut_off(),
            ..raft
        }
    }

    /// Lets a request wait while this node is getting its data, for at most `DATA_WAIT`. Catching
    /// up usually takes less than a second, and not every program tries again after an error.
    pub async fn wait_for_data(&self) {
        let has_ended = self.wait_for_policy(|policy| !policy.is_waiting());
        // After a timeout, the read of the caller fails.
        let _ = tokio::time::timeout(DATA_WAIT, has_ended).await;
    }

    /// The position of this node among those that work for an origin, see [`Cluster::rank_for`].
    pub fn rank_for(&self, origin: &str) -> Option<usize> {
        self.cluster().rank_for(origin, &self.policy())
    }

    /// Refreshes the member list and the serving policy for readers without the lock, and wakes the
    /// tasks that wait for ended overrides or for trace entries.
    fn publish(&self, node: &Node) {
        if !Arc::ptr_eq(&self.policy.borrow(), node.policy()) {
            self.policy.send_replace(node.policy().clone());
        }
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

    /// Waits until the engine has traced new events since the last call of [`Runtime::take_trace`].
    pub async fn happened(&self) {
        self.happened.notified().await;
    }

    /// Moves the events that the engine has traced since the last call into `entries`, which must
    /// be empty. Returns how many events were lost in that time.
    pub fn take_trace(&self, entries: &mut Vec<TraceEntry>) -> u64 {
        let mut locked = self.locked.lock(&self.clock);
        self.is_trace_announced.store(false, Ordering::Relaxed);
        locked.node.take_trace(entries)
    }

    /// The engine's statistics, and for how long the node's lock was held. Takes that lock.
    pub fn stats(&self) -> Stats {
        let stats = self.locked.lock(&self.clock).node.stats();
        Stats {
            longest_hold: self.locked.longest_hold(),
            total_hold: self.locked.total_hold(),
            ..stats
        }
    }

    /// The main gauges of each namespace, without a permission check.
    pub fn namespace_stats(&self) -> NamespaceStats {
        self.locked.lock(&self.clock).node.namespace_stats()
    }

    /// What counts against the limits of the engine, without a permission check.
    pub fn quota_stats(&self) -> QuotaStats {
        self.locked.lock(&self.clock).node.quota_stats()
    }

    /// The dispatcher: polls the engine whenever something is due, and calls `deliver` for each
    /// output, until `shutdown` completes. It runs the tasks of [`Output::Encode`] itself.
    pub async fn dispatch(
        &self,
        mut deliver: impl FnMut(Output),
        shutdown: impl Future<Output = ()>,
    ) {
        tokio::pin!(shutdown);
        let mut outputs = Vec::new();
        let mut encoder = Encoder::new(self.reader.clone());

        loop {
            let deadline = self.poll(encoder.results(), &mut outputs);
            let now = self.clock.tick();
            self.polled.store(now.0, Ordering::Relaxed);
            let busy = !outputs.is_empty() || deadline.is_some_and(|deadline| deadline <= now);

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

            // Sleep until there is work, but not so long that the node seems to hang.
            let idle_poll = now + IDLE_POLL_MILLIS;
            let next_poll = deadline.unwrap_or(idle_poll).min(idle_poll);
            tokio::select! {
                biased;
                () = &mut shutdown => return,
                () = encoder.finished() => {}
                () = self.wake.notified() => {}
                () = self.clock.sleep_until(Some(next_poll)) => {}
            }
        }
    }

    /// Gives the engine the lists that were `encoded`, and collects its due `outputs`. Returns when
    /// to poll next, or `None` if nothing is scheduled.
    fn poll(
        &self,
        encoded: impl Iterator<Item = Input>,
        outputs: &mut Vec<Output>,
    ) -> Option<Tick> {
        let mut locked = self.locked.lock(&self.clock);
        let now = self.clock.now();
        for input in encoded {
            let reply = locked.node.handle(now, input);
            debug_assert!(reply.is_ok(), "the node never rejects `Input::Encoded`");
        }
        locked.node.poll(self.clock.now(), outputs);
        self.publish(&locked.node);
        locked.next_poll = locked.node.next_deadline();
        let next_poll = locked.next_poll;
        // A waiting request gets the lock now. Otherwise this task could take it again many times
        // before the request gets it.
        locked.unlock_fair();
        next_poll
    }

    /// Asks [`Runtime::persist_clock_ceiling`] to raise the limit for timestamps above `ceiling`
    /// now, so that this node can follow the faster clock of another node.
    pub fn ask_ceiling(&self, ceiling: Millis) {
        self.requested_ceiling.fetch_max(ceiling, Ordering::Relaxed);
        self.ceiling_requested.notify_one();
    }

    /// Keeps the stored ceiling ahead of the clock, and frees encoded lists that were not read
    /// lately. Never completes.
    ///
    /// No timestamp is above the stored ceiling, so timestamps can start above it after a restart.
    /// If the disk fails or hangs, timestamps go on without a stored ceiling. They could only be
    /// repeated after a restart with a clock that was set back. Timestamps that stand still would
    /// be worse, because clients ignore lists with old timestamps.
    pub async fn persist_clock_ceiling(self: Arc<Self>, data: Arc<DataDir>) {
        loop {
            tokio::select! {
                () = tokio::time::sleep(CEILING_PERIOD) => {}
                () = self.ceiling_requested.notified() => {}
            }

            // Unrelated to the ceiling: the cache of encoded lists also needs a periodic call.
            self.reader.views().forget_unread(self.clock.tick());

            let runtime = self.clone();
            let data = data.clone();
            let mut raising = tokio::task::spawn_blocking(move || runtime.raise_ceiling(&data));
            let raised = loop {
                match tokio::time::timeout(CEILING_WRITE_TIMEOUT, &mut raising).await {
                    Ok(raised) => break raised,
                    Err(_) => self.use_ceiling(self.next_ceiling()),
                }
            };
            match raised {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    tracing::warn!(
                        %error,
                        "cannot store the clock ceiling; timestamps may be repeated after a restart"
                    );
                }
                Err(ended) => propagate_panic(Err(ended)),
            }
        }
    }

    /// Raises the upper limit for timestamps to some time ahead of the clock, or of a requested
    /// ceiling, and writes it to the clock file. Never lowers it. The engine gets the new limit
    /// even if the write fails. Blocks on the disk.
    fn raise_ceiling(&self, data: &DataDir) -> Result<(), CeilingError> {
        let ceiling = self.next_ceiling();
        let stored = clock_ceiling::store(&data.path, ceiling);
        // Used even if it could not be stored, see `persist_clock_ceiling`.
        self.use_ceiling(ceiling);
        stored
    }

    /// A ceiling that is some time ahead of the clock and of a requested ceiling, and not below an
    /// earlier one.
    fn next_ceiling(&self) -> Millis {
        let requested = self.requested_ceiling.load(Ordering::Relaxed);
        let ahead = self.time().max(requested) + limits::CEILING_AHEAD_MILLIS;
        ahead.max(self.ceiling.fetch_max(ahead, Ordering::Relaxed))
    }

    /// Lets the clock of the engine advance towards `ceiling`.
    fn use_ceiling(&self, ceiling: Millis) {
        let raised = self.handle(Input::CeilingStored(ceiling));
        debug_assert!(
            raised.is_ok(),
            "the node never rejects `Input::CeilingStored`"
        );
    }
}

/// How long a request waits for a node that is still getting its data. SDKs time out after 3 s, and
/// then try again.
const DATA_WAIT: Duration = Duration::from_secs(2);
/// How long a port stays bound while the node cannot serve, and the pause after a failed bind.
const PORT_PAUSE: Duration = Duration::from_secs(1);

/// The dispatcher polls even an idle engine this often, to show that it is live.
const IDLE_POLL_MILLIS: Millis = 5_000;

/// How often the ceiling is raised. The rest of [`limits::CEILING_AHEAD_MILLIS`] is the time that a
/// slow disk may need.
const CEILING_PERIOD: Duration = Duration::from_secs(5);
/// How long the clock waits for the disk to store a ceiling. It would stand still soon after.
const CEILING_WRITE_TIMEOUT: Duration = Duration::from_millis(2_500);

#[cfg(test)]
mod tests {
    use roster_model::NodeId;

    use super::*;

    pub(crate) fn start(data: &DataDir) -> Arc<Runtime> {
        Runtime::start(
            NodeSettings::DEFAULT,
            Membership::alone(NodeId(1), "n1:8848"),
            data,
        )
        .expect("starts")
    }

    fn stored(data: &DataDir) -> Millis {
        clock_ceiling::load(&data.path).expect("readable")
    }

    /// Once, clients dropped all lists after two restarts in a row: the ceiling was ahead by as
    /// long as the node had been up, and the next run started by storing a lower one.
    #[tokio::test]
    async fn the_ceiling_stays_near_the_clock_and_never_falls_over_restarts() {
        let directory = tempfile::tempdir().expect("a directory");
        let data = DataDir::open(directory.path()).expect("usable");
        let mut highest = 0;
        for _ in 0..3 {
            let runtime = start(&data);
            let began = stored(&data);
            assert!(
                began > highest,
                "stamps of this run are above those of the last"
            );
            for _ in 0..100 {
                runtime.raise_ceiling(&data).expect("storable");
            }
            highest = stored(&data);
            let ahead = limits::CEILING_AHEAD_MILLIS;
            let expected = runtime.time() + ahead;
            assert!(
                highest >= began && highest <= expected,
                "{highest} is no more than {ahead} ahead of stamps"
            );
        }
    }

    #[tokio::test]
    async fn a_thread_that_must_not_block_goes_on_while_the_lock_is_held() {
        let directory = tempfile::tempdir().expect("a directory");
        let runtime = start(&DataDir::open(directory.path()).expect("usable"));
        let mut handled = Box::pin(runtime.handle_without_blocking(Input::QueueDelay(0)));
        {
            let _hold = runtime.locked.lock(&runtime.clock);
            assert!(futures_util::FutureExt::now_or_never(&mut handled).is_none());
        }
        assert!(handled.await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_engine_is_live_and_one_that_does_not_run_is_not() {
        let directory = tempfile::tempdir().expect("a directory");
        let runtime = start(&DataDir::open(directory.path()).expect("usable"));
        runtime
            .dispatch(drop, tokio::time::sleep(Duration::from_secs(60)))
            .await;
        assert!(runtime.is_live());
        tokio::time::advance(Duration::from_secs(16)).await;
        assert!(!runtime.is_live());
    }

    #[tokio::test]
    async fn a_hold_for_reading_is_measured_too() {
        let directory = tempfile::tempdir().expect("a directory");
        let data = DataDir::open(directory.path()).expect("usable");
        let runtime = start(&data);
        let longest = runtime.stats().longest_hold;
        let lock = runtime.locked.lock(&runtime.clock);
        let end = runtime.clock.elapsed() + longest + Duration::from_micros(1);
        while runtime.clock.elapsed() < end {}
        drop(lock);
        let stats = runtime.stats();
        assert!(stats.longest_hold > longest && stats.total_hold > stats.longest_hold);
    }
}
