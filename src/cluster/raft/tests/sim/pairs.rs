//! All ordered pairs of faults and routine operations, on the same node and on different ones.
//!
//! A safeguard against one fault must do no harm during a second one, or during routine work:
//!
//! - If a running member has trusted data, some node serves.
//! - A node that no fault has hit stays ready.
//! - Routine operations alone cause no evacuation.
//!
//! The seed selects the pair, and samples the gap and the durations. The nodes exchange heartbeats
//! here, so their serving policies are those of real nodes. `tests/sim/pairs.rs` has the pairs that
//! involve providers.

use std::time::Duration;

use roster_engine::serving::DataState;
use strum::VariantArray;
use tokio::sync::oneshot;
use tokio_util::sync::DropGuard;

use super::{
    cluster::{COARSE_TICK, Cluster},
    faults::is_whole,
    machine::address,
    non_voters::bootstrapped,
    requested_seed, requested_seeds,
    requests::{ANCHOR, Answer, Request},
    seeds,
    sockets::Block,
};

const VOTERS: usize = 3;
/// The number of seeds that cover all pairs once.
const PAIRS: u64 = (2 * Step::VARIANTS.len() * Step::VARIANTS.len()) as u64;

/// After this time, a member without a leader serves its persistent data.
const RECOVERED: Duration = Duration::from_secs(8);
/// After this time it no longer waits for the ephemeral instances of silent members either.
const LOADED: Duration = Duration::from_secs(60);
/// How long the promises are checked after the last step. An evacuation begins within this time.
const SETTLING: Duration = Duration::from_secs(15);
/// How long the cluster may need to be whole again.
const BOUND: Duration = Duration::from_secs(120);

/// How long a node that stops needs to hand over, and how long it is then down.
const STOPPING: Duration = Duration::from_secs(1);
/// The configs of an import. A distant node needs more than 5 s for them, and so lags.
const IMPORTED_CONFIGS: usize = 16;
const CONFIG_BYTES: usize = 100_000;
const DISTANT: Duration = Duration::from_millis(200);
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray)]
enum Step {
    PowerCut,
    /// All nodes lose power. The chosen one returns last.
    Blackout,
    LostDisk,
    /// The node is down during an import, and returns over a slow link.
    LongAbsence,
    Isolation,
    BlockedPort,
    BlockedEgress,
    HangingDisk,
    FullDisk,
    // Routine operations
    Restart,
    RollingRestart,
    /// An import while the node is far away.
    Import,
    Backup,
    Join,
}

impl Step {
    fn is_routine(self) -> bool {
        matches!(
            self,
            Self::Restart | Self::RollingRestart | Self::Import | Self::Backup | Self::Join
        )
    }
}

/// What the cluster must do next for a step.
enum Action {
    Wait(Duration),
    WaitUntilReady(usize),
    /// Sends a request, and waits for any answer.
    Ask(usize, Request),
    WaitForAnswer(oneshot::Receiver<Answer>),
    Run(Box<dyn FnOnce(&mut Pair)>),
}

fn run(action: impl FnOnce(&mut Pair) + 'static) -> Action {
    Action::Run(Box::new(action))
}

/// The remaining actions of a step, the next one last.
struct Script {
    actions: Vec<Action>,
    resumes_at: Duration,
}

/// One run.
struct Pair {
    cluster: Cluster,
    nodes: Vec<NodeFacts>,
    hangs: Vec<DropGuard>,
    /// The number of imported configs. It makes each content different.
    imported: usize,
}

#[derive(Clone, Default)]
struct NodeFacts {
    /// The number of steps that keep it down.
    down: usize,
    started_at: Duration,
    /// Whether a fault has hit it.
    is_faulty: bool,
    /// Whether its process has been ready, and has not been told to stop.
    must_be_ready: bool,
}

impl Pair {
    fn start(seed: u64) -> Self {
        let cluster = Cluster::with_tick(seed, VOTERS, COARSE_TICK);
        for machine in &cluster.machines {
            machine.lock().runs_distro = true;
        }

        let mut pair = Self {
            cluster: bootstrapped(cluster),
            nodes: vec![NodeFacts::default(); VOTERS],
            hangs: Vec::new(),
            imported: 0,
        };
        pair.wait_until_whole();
        pair
    }

    fn wait_until_whole(&mut self) {
        let nodes = Vec::from_iter(0..self.nodes.len());
        self.cluster.until("all are ready", BOUND, |cluster| {
            is_whole(cluster, &nodes) && cluster.seen.iter().all(|seen| seen.is_ready)
        });
    }

    /// The actions of a step that begins after `delay`. A fault is repaired after `lasts`.
    fn script(&mut self, step: Step, node: usize, delay: Duration, lasts: Duration) -> Script {
        let mut actions = vec![run(move |pair| {
            let name = pair.cluster.name(node);
            pair.cluster.trace.note(&format!("{step:?} at {name}"));
            pair.nodes[node].is_faulty |= !step.is_routine();
        })];
        actions.extend(self.actions(step, node, lasts));
        actions.reverse();

        let resumes_at = self.cluster.trace.now() + delay;
        Script {
            actions,
            resumes_at,
        }
    }

    fn actions(&mut self, step: Step, node: usize, lasts: Duration) -> Vec<Action> {
        let next = (node + 1) % VOTERS;
        let wait = Action::Wait(lasts);
        let cut_power = |node| run(move |pair| pair.cut_power(node));
        let start = |node| run(move |pair| pair.start_node(node));
        let block = |step, block| run(move |pair| pair.block(step, node, block));

        match step {
            Step::PowerCut => vec![cut_power(node), wait, start(node)],
            Step::Blackout => {
                let mut actions = Vec::from_iter((0..VOTERS).map(cut_power));
                for other in [next, (node + 2) % VOTERS, node] {
                    actions.extend([start(other), Action::Wait(lasts / 2)]);
                }
                actions
            }
            Step::LostDisk => {
                let wipe = run(move |pair| pair.cluster.machines[node].lock().wipe());
                vec![cut_power(node), wipe, wait, start(node)]
            }
            Step::LongAbsence => {
                let mut actions = vec![cut_power(node)];
                actions.extend(self.import(next));
                actions.extend([run(move |pair| pair.move_away(node)), wait, start(node)]);
                actions
            }
            Step::Isolation => vec![
                run(move |pair| pair.cluster.part(&[node], &pair.cluster.others(node))),
                wait,
                run(move |pair| pair.cluster.mend(&[node], &pair.cluster.others(node))),
            ],
            Step::BlockedPort | Step::BlockedEgress => {
                vec![block(step, Some(Block::Drop)), wait, block(step, None)]
            }
            Step::HangingDisk => {
                let hang = run(move |pair| {
                    let hang = pair.cluster.machines[node].lock().disk.hang();
                    pair.hangs.push(hang);
                });
                vec![hang, wait, run(|pair| pair.hangs.clear())]
            }
            Step::FullDisk => {
                let fill = run(move |pair| pair.cluster.machines[node].lock().disk.fill());
                // Only a restart makes a node use its store again.
                vec![fill, wait, cut_power(node), start(node)]
            }
            Step::Restart => restart(node),
            Step::RollingRestart => (0..VOTERS)
                .flat_map(|turn| restart((node + turn) % VOTERS))
                .collect(),
            Step::Import => {
                let mut actions = vec![run(move |pair| pair.move_away(node))];
                actions.extend(self.import(next));
                actions
            }
            Step::Backup => vec![Action::Ask(node, Request::Backup)],
            Step::Join => vec![run(Self::join)],
        }
    }

    fn import(&mut self, through: usize) -> Vec<Action> {
        let sizes = (0..IMPORTED_CONFIGS).map(|number| CONFIG_BYTES + self.imported + number);
        let actions =
            Vec::from_iter(sizes.map(|size| Action::Ask(through, Request::Publish(size))));
        self.imported += IMPORTED_CONFIGS;
        actions
    }

    fn cut_power(&mut self, node: usize) {
        self.nodes[node].down += 1;
        self.nodes[node].must_be_ready = false;
        self.cluster.cut_power(node);
    }

    fn start_node(&mut self, node: usize) {
        let facts = &mut self.nodes[node];
        facts.down -= 1;
        if facts.down == 0 {
            facts.started_at = self.cluster.trace.now();
            self.cluster.start_process(node);
        }
    }

    fn block(&mut self, step: Step, node: usize, block: Option<Block>) {
        for other in self.cluster.others(node) {
            match step {
                Step::BlockedEgress => self.cluster.block(node, other, block),
                _ => self.cluster.block(other, node, block),
            }
        }
    }

    fn move_away(&mut self, node: usize) {
        let cluster = &self.cluster;
        cluster.each_pair(&[node], &cluster.others(node), |a, b| {
            cluster.sim.set_link_latency(a, b, DISTANT);
        });
    }

    fn join(&mut self) {
        let seeds = (0..VOTERS).map(|voter| address(&self.cluster.name(voter)));
        let node = self.cluster.join(seeds.collect());
        self.cluster.machines[node].lock().runs_distro = true;
        self.nodes.push(NodeFacts {
            started_at: self.cluster.trace.now(),
            ..NodeFacts::default()
        });
    }

    /// Runs the scripts to their ends, with a write each second, and checks the promises throughout.
    fn play(&mut self, mut scripts: Vec<Script>) {
        let mut next_write = self.cluster.trace.now();
        for version in 1.. {
            let now = self.cluster.trace.now();
            scripts.retain_mut(|script| self.advance(script));
            if scripts.is_empty() {
                return;
            }

            if now >= next_write {
                next_write = now + WRITE_INTERVAL;
                let node = self.cluster.chance.index(VOTERS);
                self.cluster
                    .send(node, Request::Put(ANCHOR, version % 1_000));
            }
            self.cluster.step();
            self.check_promises();
        }
    }

    /// Takes the next action of a script, if that is due. Returns false at the end of the script.
    fn advance(&mut self, script: &mut Script) -> bool {
        let now = self.cluster.trace.now();
        if now < script.resumes_at {
            return true;
        }
        let Some(action) = script.actions.pop() else {
            return false;
        };

        let pending = match action {
            Action::Wait(time) => {
                script.resumes_at = now + time;
                None
            }
            Action::WaitUntilReady(node) if !self.cluster.seen[node].is_ready => Some(action),
            Action::WaitUntilReady(_) => None,
            Action::Ask(node, request) => {
                self.cluster.send(node, request).map(Action::WaitForAnswer)
            }
            Action::WaitForAnswer(mut answer) => {
                let is_pending = answer.try_recv() == Err(oneshot::error::TryRecvError::Empty);
                is_pending.then_some(Action::WaitForAnswer(answer))
            }
            Action::Run(action) => {
                action(self);
                None
            }
        };
        script.actions.extend(pending);
        true
    }

    fn check_promises(&mut self) {
        let (now, seen) = (self.cluster.trace.now(), &self.cluster.seen);
        for (facts, node) in self.nodes.iter_mut().zip(seen) {
            assert!(
                node.is_ready || !facts.must_be_ready || facts.is_faulty,
                "a node without a fault is no longer ready: {seen:#?}"
            );
            facts.must_be_ready |= node.is_ready && facts.down == 0;

            let is_trusted = node.part == "member"
                && node.fences.is_empty()
                && node.data != Some(DataState::Missing);
            let uptime = now - facts.started_at;
            assert!(
                !is_trusted || uptime < RECOVERED || seen.iter().any(|any| any.serves),
                "no node serves: {seen:#?}"
            );
            assert!(
                !is_trusted || uptime < LOADED || seen.iter().any(|any| any.is_ready),
                "no node is ready: {seen:#?}"
            );
        }
    }

    fn has_evacuated(&self) -> bool {
        let mut machines = self.cluster.machines.iter();
        machines.any(|machine| machine.lock().has_evacuated)
    }
}

/// A graceful restart, which ends when the node is ready again.
fn restart(node: usize) -> Vec<Action> {
    vec![
        run(move |pair| {
            pair.nodes[node].down += 1;
            pair.nodes[node].must_be_ready = false;
            pair.cluster.send(node, Request::Leave);
        }),
        Action::Wait(STOPPING),
        run(move |pair| {
            pair.cluster.kill(node);
            pair.cluster.refuse_connections(node);
        }),
        Action::Wait(STOPPING),
        run(move |pair| pair.start_node(node)),
        Action::WaitUntilReady(node),
    ]
}

/// Runs the pair of a seed. Panics if a promise is broken.
fn run_pair(seed: u64) {
    let count = Step::VARIANTS.len();
    let index = (seed % PAIRS) as usize;
    let steps = [index / 2 / count, index / 2 % count].map(|step| Step::VARIANTS[step]);
    let is_same_node = index.is_multiple_of(2);
    if steps == [Step::LostDisk; 2] && !is_same_node {
        // The quorum is lost for good.
        return;
    }

    let mut pair = Pair::start(seed);
    let chance = &mut pair.cluster.chance;
    let first = chance.index(VOTERS);
    let distance = if is_same_node {
        0
    } else {
        1 + chance.index(VOTERS - 1)
    };

    // Short times matter as much as long ones, so the order of magnitude is drawn first.
    let mut draw = |limits: &[u64]| {
        let limit = limits[chance.index(limits.len())];
        Duration::from_millis(chance.below(limit * 1_000))
    };
    let gap = draw(&[1, 4, 15]);
    let durations = [(); 2].map(|()| gap + draw(&[8, 30]));

    let scripts = vec![
        pair.script(steps[0], first, Duration::ZERO, durations[0]),
        pair.script(
            steps[1],
            (first + distance) % VOTERS,
            gap,
            durations[1] - gap,
        ),
    ];
    pair.play(scripts);
    // Nodes that catch up must keep the promises too.
    pair.play(vec![Script {
        actions: Vec::new(),
        resumes_at: pair.cluster.trace.now() + SETTLING,
    }]);
    pair.wait_until_whole();

    let is_routine = steps.iter().all(|step| step.is_routine());
    assert!(
        !is_routine || !pair.has_evacuated(),
        "{steps:?} caused an evacuation"
    );
}

#[test]
#[ignore = "the other tests start processes that do nothing but this"]
fn in_this_process() {
    run_pair(requested_seed());
}

#[test]
#[ignore = "repeats the seed in ROSTER_SIM_SEED"]
fn one() {
    seeds::PAIRS.tell(requested_seed());
}

#[test]
#[ignore = "run by make verify-all; or other samples: ROSTER_SIM_SEEDS=1000..2000"]
fn all_pairs() {
    seeds::PAIRS.hold(requested_seeds().unwrap_or(0..=PAIRS - 1));
}

#[test]
fn a_firewall_rule_that_comes_with_a_restart_halts_the_rollout() {
    for rule in [Step::BlockedPort, Step::BlockedEgress] {
        let mut pair = Pair::start(1);
        let node = (pair.cluster.leader().expect("was elected") + 1) % VOTERS;
        pair.cut_power(node);
        pair.block(rule, node, Some(Block::Drop));
        pair.start_node(node);

        let cluster = &mut pair.cluster;
        cluster.throughout("it is not ready", LOADED, |cluster| {
            !cluster.seen[node].is_ready
        });
        assert!(cluster.seen[node].serves, "{rule:?}");

        // Without a quorum there is nothing left to protect.
        cluster.kill((node + 1) % VOTERS);
        cluster.until("it is ready", BOUND, |cluster| cluster.seen[node].is_ready);
    }
}

#[test]
fn a_node_whose_new_disk_is_full_serves_from_memory_and_rejoins_after_a_restart() {
    let mut pair = Pair::start(1);
    let node = (pair.cluster.leader().expect("was elected") + 1) % VOTERS;
    pair.cut_power(node);
    pair.cluster.machines[node].lock().wipe();
    pair.cluster.machines[node].lock().disk.fill();
    pair.start_node(node);
    pair.cluster
        .until("it serves", BOUND, |cluster| cluster.seen[node].serves);
    assert_eq!(pair.cluster.seen[node].part, "broken");

    pair.cut_power(node);
    pair.start_node(node);
    pair.wait_until_whole();
}
