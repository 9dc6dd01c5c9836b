//! The simulated machines and the network between them. This is where time passes and faults are
//! injected.

use std::{
    ops::Range,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, UNIX_EPOCH},
};

use compact_str::CompactString;
use parking_lot::Mutex;
use roster_engine::serving::Fence;
use roster_engine_test_support::{Chance, is_thorough};
use roster_store::state::applied::AppliedState;
use tokio::sync::oneshot;
use turmoil::{Builder, Sim};

use super::{
    invariants::{Invariants, NodeState},
    machine::{self, EPOCH, Machine, address},
    requests::{Answer, Call, Request},
    sockets::Block,
    trace::Trace,
};
use crate::raft::group::Group;

/// Time passes in ticks. Messages arrive only between ticks, and each tick costs real time.
pub(super) const FINE_TICK: Duration = Duration::from_millis(1);
pub(super) const COARSE_TICK: Duration = Duration::from_millis(20);
/// The time between two checks of the nodes, unless a tick is longer.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);
/// Latency of the network without faults.
const LATENCY: Range<Duration> = Duration::from_millis(1)..Duration::from_millis(4);
/// Clocks are wrong by up to this time.
const DAY_MILLIS: u64 = 24 * 3_600_000;
/// The longest simulated duration of a run.
const LONGEST: Duration = Duration::from_secs(600);

/// A simulated cluster.
pub(super) struct Cluster {
    pub(super) machines: Vec<Arc<Mutex<Machine>>>,
    pub(super) chance: Chance,
    pub(super) trace: Trace,
    pub(super) invariants: Invariants,
    pub(super) sim: Sim<'static>,
    pub(super) seen: Vec<NodeState>,
    seed: u64,
    checked_at: Duration,
}

impl Cluster {
    /// Creates empty machines that will found a group together.
    pub(super) fn new(seed: u64, initial_members: usize) -> Self {
        let tick = if is_thorough() {
            FINE_TICK
        } else {
            COARSE_TICK
        };
        Self::with_tick(seed, initial_members, tick)
    }

    pub(super) fn with_tick(seed: u64, initial_members: usize, tick: Duration) -> Self {
        roster_store::blocking::install_simulator(&super::threads::SimulatedThreads);
        let sim = Builder::new()
            .tick_duration(tick)
            .rng_seed(seed)
            .epoch(UNIX_EPOCH + EPOCH)
            .simulation_duration(LONGEST)
            .min_message_latency(LATENCY.start)
            .max_message_latency(LATENCY.end)
            .tcp_capacity(4_096)
            .enable_random_order()
            .build();
        let trace = Trace::default();
        let mut cluster = Self {
            machines: Vec::new(),
            chance: Chance::new(seed, 1),
            invariants: Invariants::new(trace.clone()),
            seen: Vec::new(),
            trace,
            sim,
            seed,
            checked_at: Duration::ZERO,
        };
        let seeds: Vec<CompactString> = (1..=initial_members)
            .map(|number| address(&format!("n{number}")))
            .collect();
        for number in 1..=initial_members {
            let machine = Machine::initial_member(number, seeds.clone());
            cluster.add(machine);
        }
        cluster
    }

    /// Adds a machine that joins the group of `seeds`. Returns its index.
    pub(super) fn join(&mut self, seeds: Vec<CompactString>) -> usize {
        let node = self.machines.len();
        self.add(Machine::joining(node + 1, seeds));
        node
    }

    fn add(&mut self, machine: Machine) {
        let machine = Arc::new(Mutex::new(machine));
        let slowness = Duration::from_millis(self.chance.within(2, 15));
        machine.lock().disk.slow_down(slowness);
        self.set_clock(&machine.lock());
        let (name, seed) = (machine.lock().name.clone(), self.seed);
        self.trace.note(&format!("{name} is started"));
        let host = machine.clone();
        self.sim
            .host(name, move || machine::run(host.clone(), seed));
        self.machines.push(machine);
    }

    /// Sets the clock of a machine wrong, by up to a day in either direction.
    pub(super) fn set_clock(&mut self, machine: &Machine) {
        let off = self.chance.within(0, 2 * DAY_MILLIS) as i64 - DAY_MILLIS as i64;
        machine.clock_off.store(off, Relaxed);
        self.trace.note(&format!(
            "the clock of {} is {} s off",
            machine.name,
            off / 1_000
        ));
    }

    pub(super) fn name(&self, node: usize) -> String {
        self.machines[node].lock().name.clone()
    }

    /// Lets one tick pass.
    pub(super) fn step(&mut self) {
        self.sim.step().expect("nothing fails that is simulated");
        self.trace.set_time(self.sim.elapsed());

        if self.sim.elapsed() >= self.checked_at + CHECK_INTERVAL {
            self.checked_at = self.sim.elapsed();
            let nodes = self.machines.iter().enumerate();
            self.seen = nodes
                .map(|(node, machine)| self.invariants.check(node, &machine.lock()))
                .collect();
        }
    }

    pub(super) fn pass(&mut self, time: Duration) {
        let end = self.sim.elapsed() + time;
        while self.sim.elapsed() < end {
            self.step();
        }
    }

    /// Lets time pass, and panics unless a condition holds all the while.
    pub(super) fn throughout(&mut self, what: &str, time: Duration, holds: impl Fn(&Self) -> bool) {
        let end = self.sim.elapsed() + time;
        while self.sim.elapsed() < end {
            self.step();
            assert!(holds(self), "not for {time:?}: {what}; {:#?}", self.seen);
        }
    }

    /// Lets time pass until a condition holds, and returns how long that took. Panics after
    /// `bound`.
    pub(super) fn until(
        &mut self,
        what: &str,
        bound: Duration,
        mut holds: impl FnMut(&Self) -> bool,
    ) -> Duration {
        let began = self.sim.elapsed();
        while !holds(self) {
            let passed = self.sim.elapsed() - began;
            assert!(
                passed < bound,
                "not within {bound:?}: {what}; {:#?}",
                self.seen
            );
            self.step();
        }
        self.sim.elapsed() - began
    }

    /// The leader with the highest term. An older leader may not know yet that it was replaced.
    pub(super) fn leader(&self) -> Option<usize> {
        let leads = self.seen.iter().enumerate().filter(|(_, seen)| seen.leads);
        leads
            .max_by_key(|(_, seen)| seen.term)
            .map(|(node, _)| node)
    }

    /// Sends a request to a node without waiting for the answer. None if the node does not run.
    pub(super) fn send(&self, node: usize, request: Request) -> Option<oneshot::Receiver<Answer>> {
        let (answer, answered) = oneshot::channel();
        let requests = self.machines[node].lock().requests.clone()?;
        requests.try_send(Call { request, answer }).ok()?;
        Some(answered)
    }

    /// Sends a request to a node and waits for the answer. None if the node does not run.
    pub(super) fn ask(&mut self, node: usize, request: Request) -> Option<Answer> {
        let mut answered = self.send(node, request)?;
        loop {
            self.step();
            match answered.try_recv() {
                Ok(answer) => return Some(answer),
                Err(oneshot::error::TryRecvError::Empty) => {}
                Err(oneshot::error::TryRecvError::Closed) => return None,
            }
        }
    }

    /// The state that a running node shows.
    pub(super) fn applied_state(&self, node: usize) -> AppliedState {
        let applied = self.machines[node]
            .lock()
            .with_group(|group| group.node.applied());
        let applied = applied.expect("the node runs");
        applied.expect("the node has read its store").current()
    }

    /// Whether a node runs, and a condition holds for its group.
    pub(super) fn holds_at(&self, node: usize, condition: impl FnOnce(&Group) -> bool) -> bool {
        self.machines[node].lock().with_group(condition) == Some(true)
    }

    /// Tells the invariants that a node gets a cause for this fence.
    pub(super) fn expect_fence(&self, node: usize, fence: Fence) {
        self.machines[node].lock().expected_fences.insert(fence);
    }

    pub(super) fn others(&self, node: usize) -> Vec<usize> {
        (0..self.machines.len())
            .filter(|other| *other != node)
            .collect()
    }

    /// Ends the process of a node. Its disk keeps all that was written.
    pub(super) fn kill(&mut self, node: usize) {
        let name = self.name(node);
        self.sim.crash(name.as_str());

        let mut machine = self.machines[node].lock();
        machine.requests = None;
        assert!(
            machine.with_group(|_| ()).is_none(),
            "nothing of {name} is left"
        );

        self.seen[node] = NodeState::default();
        self.trace.note(&format!("{name} ends"));
    }

    /// Ends the process of a node, and lets its disk lose what was not durable.
    pub(super) fn cut_power(&mut self, node: usize) {
        self.kill(node);

        let spared = self.chance.index(8);
        let mut machine = self.machines[node].lock();
        machine.disk = machine.disk.after_power_cut_with(spared);
        self.trace.note(&format!("{} has lost power", machine.name));
    }

    /// Lets the machine of a crashed node refuse connections, as after the death of only its
    /// process. A crashed host of the simulated network does not answer at all.
    pub(super) fn refuse_connections(&mut self, node: usize) {
        self.machines[node].lock().is_vacant = true;
        self.sim.bounce(self.name(node));
    }

    /// Starts the process of a node, and removes all its partitions.
    pub(super) fn start(&mut self, node: usize) {
        self.mend(&[node], &self.others(node));
        self.start_process(node);
    }

    /// Starts the process of a node, and leaves the network as it is.
    pub(super) fn start_process(&mut self, node: usize) {
        self.machines[node].lock().is_vacant = false;
        let name = self.name(node);
        self.trace.note(&format!("{name} is started again"));
        self.sim.bounce(name.as_str());
    }

    /// Drops all messages between two groups of nodes.
    pub(super) fn part(&self, these: &[usize], those: &[usize]) {
        self.each_pair(these, those, |a, b| self.sim.partition(a, b));
    }

    /// Drops all messages from the first group to the second.
    pub(super) fn part_one_way(&self, these: &[usize], those: &[usize]) {
        self.each_pair(these, those, |a, b| self.sim.partition_oneway(a, b));
    }

    /// Blocks the connections that one node opens to another, or with `None` allows them again.
    pub(super) fn block(&self, from: usize, to: usize, block: Option<Block>) {
        let to = self.name(to);
        self.machines[from].lock().firewall.set(to, block);
    }

    /// Removes the rules of all firewalls.
    pub(super) fn unblock_all(&self) {
        for from in 0..self.machines.len() {
            for to in self.others(from) {
                self.block(from, to, None);
            }
        }
    }

    /// The highest term of any node.
    pub(super) fn term(&self) -> u64 {
        self.seen.iter().map(|seen| seen.term).max().unwrap_or(0)
    }

    /// Removes the partition between two groups of nodes.
    pub(super) fn mend(&self, these: &[usize], those: &[usize]) {
        self.each_pair(these, those, |a, b| self.sim.repair(a, b));
    }

    pub(super) fn each_pair(&self, these: &[usize], those: &[usize], each: impl Fn(&str, &str)) {
        for one in these {
            for other in those.iter().filter(|other| *other != one) {
                each(&self.name(*one), &self.name(*other));
            }
        }
    }

    /// Sets the highest latency of all links. None restores the normal one.
    pub(super) fn slow_network(&self, latency: Option<Duration>) {
        let all: Vec<usize> = (0..self.machines.len()).collect();
        let latency = latency.unwrap_or(LATENCY.end);
        self.each_pair(&all, &all, |a, b| {
            self.sim.set_link_max_message_latency(a, b, latency);
        });
    }
}
