//! One run of the simulation: nodes bootstrap a group, callers write and read, faults happen one
//! by one and then together, and at the end all recorded answers are checked.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use roster_engine_test_support::Chance;

use super::{
    callers::{CALLERS, Callers, registers},
    cluster::{Cluster, FINE_TICK},
    faults::{FAULT_KINDS, is_whole},
    requests::{ANCHOR, Answer, Request},
};

/// How long bootstrapping the group may take.
const BOOTSTRAPPED: Duration = Duration::from_secs(10);
/// Number of single faults in a run.
const FAULTS: usize = 3;
/// The longest time until the last callers are answered at the end.
const WAITED: Duration = Duration::from_secs(6);
/// How long the members may take to reach the same state once nobody writes.
const SAME: Duration = Duration::from_secs(10);

/// A run of the simulation.
pub(super) struct Run {
    pub(super) cluster: Cluster,
    pub(super) callers: Arc<Callers>,
    /// Indices of the machines that were removed from the group.
    pub(super) gone: Vec<usize>,
}

/// Runs a seed. Panics if a promise is broken.
pub(super) fn run(seed: u64) {
    let initial_members = if seed.is_multiple_of(3) { 5 } else { 3 };
    let cluster = Cluster::with_tick(seed, initial_members, FINE_TICK);
    let callers = Callers::new(cluster.trace.clone());
    let mut run = Run {
        cluster,
        callers,
        gone: Vec::new(),
    };
    run.bootstrap(seed);
    let mut repaired = None;
    for number in 0..FAULTS {
        run.pause(100, 600);
        if let Some(repaired) = repaired {
            run.finish_election(repaired);
        }
        repaired =
            Some(run.break_by(FAULT_KINDS[(seed as usize * FAULTS + number) % FAULT_KINDS.len()]));
    }
    run.overlap_faults();
    run.end();
}

impl Run {
    fn bootstrap(&mut self, seed: u64) {
        self.whole(BOOTSTRAPPED);
        assert_eq!(
            self.cluster.ask(0, Request::Put(ANCHOR, 1)),
            Some(Answer::Done),
            "there is no fault yet"
        );
        self.callers.set_machines(&self.cluster.machines);
        let callers = self.callers.clone();
        self.cluster.sim.client("callers", async move {
            for caller in 0..CALLERS {
                tokio::spawn(callers.clone().call(Chance::new(seed, 100 + caller)));
            }
            std::future::pending().await
        });
    }

    /// Indices of the machines that should be members.
    pub(super) fn members(&self) -> Vec<usize> {
        (0..self.cluster.machines.len())
            .filter(|node| !self.gone.contains(node))
            .collect()
    }

    pub(super) fn leader(&self) -> usize {
        self.cluster.leader().expect("the cluster is whole")
    }

    /// Lets time pass until all members follow one leader. Returns how long that took.
    pub(super) fn whole(&mut self, bound: Duration) -> Duration {
        let members = self.members();
        self.cluster
            .until("all follow one leader", bound, |cluster| {
                is_whole(cluster, &members)
            })
    }

    /// Lets time pass until a write through each member succeeds. Broken connections may first have
    /// to time out.
    pub(super) fn all_write(&mut self) {
        for node in self.members() {
            let began = self.cluster.trace.now();
            while self.cluster.ask(node, Request::Put(ANCHOR, 1)) != Some(Answer::Done) {
                assert!(
                    self.cluster.trace.now() - began < SAME,
                    "{} takes no writes",
                    self.cluster.name(node)
                );
                self.cluster.step();
            }
        }
    }

    fn end(mut self) {
        self.callers.stop.store(true, Relaxed);
        let callers = self.callers.clone();
        // The references of this function, of the run, and of the client host of the simulation.
        self.cluster.until("no caller waits", WAITED, |_| {
            Arc::strong_count(&callers) == 3
        });
        drop(callers);
        let members = self.members();
        self.cluster.until("all show the same", SAME, |cluster| {
            let shown = |node: &usize| (cluster.seen[*node].applied, cluster.seen[*node].hash);
            is_whole(cluster, &members)
                && members.iter().all(|node| shown(node) == shown(&members[0]))
        });
        self.all_write();
        for key in registers() {
            let node = members[usize::from(key) % members.len()];
            match self.cluster.ask(node, Request::Read(key)) {
                Some(Answer::Seen(seen)) => self.callers.record_final(key, seen),
                other => panic!("there is no fault any more, but the answer is {other:?}"),
            }
        }
        self.judge();
    }

    fn judge(self) {
        let (writes, unknown) = (self.callers.writes(), self.callers.unknown.load(Relaxed));
        let (took, trace) = (self.cluster.sim.elapsed(), self.cluster.trace.clone());
        // The tasks of the callers hold references to the histories.
        drop(self.cluster);
        let callers = Arc::into_inner(self.callers).expect("the callers have ended");
        let (asked, wrong) = callers.histories.check();
        assert!(wrong.is_empty(), "not linearizable: {wrong:#?}");
        let operations: usize = asked.values().sum();
        trace.note(&format!(
            "held: {took:?} simulated, {operations} operations, {writes} writes, {unknown} with \
             unknown outcome"
        ));
    }
}
