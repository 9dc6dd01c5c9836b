//! Runs one plan or many seeds, on all processors.

use std::{
    collections::BTreeMap,
    ops::Range,
    panic::{self, AssertUnwindSafe},
    sync::Mutex,
    thread,
};

use indicatif::{ProgressBar, ProgressStyle};

use crate::{
    deliberate_bug::DeliberateBug,
    event::SECOND,
    exemption::{ExemptionCounts, ExemptionTotals},
    plan::Plan,
    properties::Moves,
    shrink::shrink,
    world::World,
};

/// Prints all events of the seed in `SIM_SEED`.
pub const REPLAY_COMMAND: &str = "cargo test -p roster-sim replay -- --ignored --nocapture";

pub struct Outcome {
    pub failure: Option<String>,
    /// Simulated seconds, multiplied by the number of hosts.
    pub cluster_seconds: u64,
    /// How many messages the nodes sent to each other.
    pub messages: u64,
    pub trace: Vec<String>,
    pub exemptions: ExemptionCounts,
    pub moves: Moves,
}

/// Runs a plan. A panic counts as a failure.
pub fn run(plan: &Plan) -> Outcome {
    run_world(plan, World::new(plan))
}

pub fn run_traced(plan: &Plan) -> Outcome {
    run_world(plan, World::new(plan).traced())
}

/// Runs a plan in which all nodes have this bug.
pub fn run_with(plan: &Plan, bug: DeliberateBug) -> Outcome {
    run_world(plan, World::new(plan).with_bug(bug))
}

/// The first seed that fails with this bug, and does not fail without it.
pub fn notices(bug: DeliberateBug, seeds: u64) -> Option<(u64, String)> {
    let noticed = |seed: u64| {
        let plan = Plan::new(seed);
        run_with(&plan, bug)
            .failure
            .filter(|_| run(&plan).failure.is_none())
            .map(|failure| (seed, failure))
    };
    quietly(|| (1..=seeds).find_map(noticed))
}

fn run_world(plan: &Plan, world: World) -> Outcome {
    drive(plan, world, World::run)
}

/// Lets `steps` run a world. A panic counts as a failure.
pub fn drive(plan: &Plan, mut world: World, steps: impl FnOnce(&mut World)) -> Outcome {
    let panicked = panic::catch_unwind(AssertUnwindSafe(|| steps(&mut world))).err();
    let panicked = panicked.map(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text
            .or(panic.downcast_ref::<&str>().copied())
            .unwrap_or("no text");
        format!(
            "panic, at {:.3} s: {text}",
            world.now as f64 / SECOND as f64
        )
    });
    let simulated = world.now.min(plan.ends_at) / SECOND;
    Outcome {
        failure: world.failure.take().or(panicked),
        cluster_seconds: simulated * plan.skews.len() as u64,
        messages: world.network.sent,
        trace: world.trace.take().unwrap_or_default(),
        exemptions: world.exemptions.take(),
        moves: world.properties.watchers.moves,
    }
}

/// The results of many seeds.
pub struct Summary {
    pub failures: Vec<(u64, String)>,
    pub text: String,
    pub exemptions: ExemptionTotals,
    pub moves: Moves,
}

/// Runs `count` seeds, starting with `from`. Failures are printed while there are few.
pub fn run_many(plan: fn(u64) -> Plan, from: u64, count: u64) -> Summary {
    let bar = ProgressBar::new(count);
    bar.set_style(
        ProgressStyle::with_template("{wide_bar} {pos}/{len} {msg}").expect("a template"),
    );

    let outcomes = for_each_seed(from..from + count, |seed| {
        let outcome = run(&plan(seed));
        bar.inc(1);
        outcome
    });
    bar.finish_and_clear();

    let mut seconds = 0;
    let mut failures = Vec::new();
    let mut moves = Moves::default();
    let mut exemptions = ExemptionTotals::default();
    for (seed, outcome) in outcomes {
        seconds += outcome.cluster_seconds;
        moves.add(outcome.moves);
        exemptions.add(&outcome.exemptions);
        failures.extend(outcome.failure.map(|failure| (seed, failure)));
    }

    let rate = seconds as f64 / bar.elapsed().as_secs_f64().max(0.001);
    let failed = failures.len();
    let text = format!(
        "sim: {count} seeds, {seconds} simulated cluster-seconds, {rate:.0} per real second, \
         {failed} failed"
    );
    Summary {
        failures,
        text,
        exemptions,
        moves,
    }
}

/// Calls `run` for each of the `seeds`, on all processors. Returns the results by seed.
pub fn for_each_seed<T: Send>(
    seeds: Range<u64>,
    run: impl Fn(u64) -> T + Sync,
) -> BTreeMap<u64, T> {
    let (seeds, results) = (Mutex::new(seeds), Mutex::new(BTreeMap::new()));
    let next_seed = || seeds.lock().expect("nobody panics here").next();

    let threads = thread::available_parallelism().map_or(2, usize::from);
    quietly(|| {
        thread::scope(|scope| {
            for _ in 0..threads {
                scope.spawn(|| {
                    while let Some(seed) = next_seed() {
                        let result = run(seed);
                        results
                            .lock()
                            .expect("nobody panics here")
                            .insert(seed, result);
                    }
                });
            }
        });
    });
    results.into_inner().expect("nobody panics here")
}

/// Shortens the plan of a failing seed, and says how to run it again.
pub fn explain(plan: &Plan) -> String {
    let (seed, origins) = (
        plan.seed,
        if plan.origins.is_some() {
            " SIM_ORIGINS=1"
        } else {
            ""
        },
    );
    let Some(failure) = quietly(|| run(plan).failure) else {
        return format!("seed {seed} does not fail");
    };
    let (plan, failure) = quietly(|| shrink(plan, &failure));
    let hosts = plan.skews.len();
    format!("{plan}\n{failure}\nagain: HOSTS={hosts} SIM_SEED={seed}{origins} {REPLAY_COMMAND}\n")
}

/// Hides the messages of panics, because they are reported as failures.
fn quietly<T>(work: impl FnOnce() -> T) -> T {
    let hook = panic::take_hook();
    panic::set_hook(Box::new(|_| {}));
    let done = work();
    panic::set_hook(hook);
    done
}
