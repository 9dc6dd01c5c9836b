//! Runs each seed in a process of its own, two at a time.

use std::{env, ops::RangeInclusive, path::Path, process::Command, thread};

use parking_lot::Mutex;
use roster_chaos::shim;

use super::SEED;

/// The last lines of a failed run that are printed.
const LINES: usize = 60;
/// Processes at the same time.
const AT_ONCE: usize = 2;
/// The source of a library that takes the system's random numbers from the seed.
const RANDOM: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/raft/tests/sim/random.rs");

struct Ran {
    seed: u64,
    held: bool,
    says: String,
}

/// A kind of run.
#[derive(Clone, Copy)]
pub(super) struct Scenario {
    /// Has the tests `in_this_process`, which runs a seed, and `one`, which prints its events.
    module: &'static str,
}

pub(super) const FAULTS: Scenario = Scenario { module: "sim" };
pub(super) const PAIRS: Scenario = Scenario {
    module: "sim::pairs",
};
pub(super) const PACKET_LOSS: Scenario = Scenario {
    module: "sim::packet_loss",
};

impl Scenario {
    /// The command that prints all events of a seed.
    pub(super) fn replay_command(self, seed: u64) -> String {
        let module = self.module;
        format!("{SEED}={seed} cargo test -p roster-cluster {module}::one -- --ignored --nocapture")
    }

    /// Runs this program for one seed.
    fn process(self, seed: u64, random: &Path) -> Command {
        let mut command = Command::new(env::current_exe().expect("this program"));
        let test = format!("raft::tests::{}::in_this_process", self.module);
        command.args(["--ignored", "--exact", &test, "--nocapture"]);
        command
            .env(SEED, seed.to_string())
            .env("RUST_BACKTRACE", "0")
            .env("LD_PRELOAD", random);
        command
    }

    /// Runs a seed and lets it speak for itself.
    pub(super) fn tell(self, seed: u64) {
        let dir = tempfile::tempdir().expect("a directory");
        let random = shim::compile(Path::new(RANDOM), dir.path()).expect("a library");
        let status = self.process(seed, &random).status().expect("starts");
        assert!(status.success(), "seed {seed} breaks a promise");
    }

    fn run(self, seed: u64, random: &Path) -> Ran {
        let output = self.process(seed, random).output().expect("starts");
        let says = [output.stdout, output.stderr]
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
            .concat();
        // A test name that matches nothing would succeed, too.
        Ran {
            seed,
            held: output.status.success() && says.contains(" 1 passed;"),
            says,
        }
    }

    fn run_all(self, seeds: impl Iterator<Item = u64> + Send) -> Vec<Ran> {
        let dir = tempfile::tempdir().expect("a directory");
        let random = shim::compile(Path::new(RANDOM), dir.path()).expect("a library");
        let (seeds, ran) = (Mutex::new(seeds), Mutex::new(Vec::new()));
        thread::scope(|scope| {
            for _ in 0..AT_ONCE {
                scope.spawn(|| {
                    while let Some(seed) = { seeds.lock().next() } {
                        let one = self.run(seed, &random);
                        ran.lock().push(one);
                    }
                });
            }
        });
        let mut ran = ran.into_inner();
        ran.sort_by_key(|ran| ran.seed);
        ran
    }

    /// Runs seeds. Prints the end of each failed run, and the command that repeats it. Returns
    /// what each run has printed after "held: ".
    pub(super) fn hold(self, seeds: RangeInclusive<u64>) -> Vec<String> {
        let ran = self.run_all(seeds);
        let failed: Vec<&Ran> = ran.iter().filter(|ran| !ran.held).collect();
        for Ran { seed, says, .. } in &failed {
            let lines: Vec<&str> = says.lines().collect();
            println!(
                "seed {seed}:\n{}\n",
                lines[lines.len().saturating_sub(LINES)..].join("\n")
            );
            println!("{}\n", self.replay_command(*seed));
        }
        for Ran { says, .. } in ran.iter().filter(|ran| ran.held) {
            says.lines()
                .filter(|line| line.contains("held: "))
                .for_each(|line| println!("{line}"));
        }
        let failed: Vec<u64> = failed.iter().map(|ran| ran.seed).collect();
        assert!(
            failed.is_empty(),
            "of {} seeds these fail: {failed:?}",
            ran.len()
        );

        let lines = ran.iter().flat_map(|ran| ran.says.lines());
        lines
            .filter_map(|line| Some(line.split_once("held: ")?.1.to_owned()))
            .collect()
    }

    /// Runs a seed twice. It must hold, with the same events.
    pub(super) fn repeat(self, seed: u64) {
        let ran = self.run_all([seed, seed].into_iter());
        let lines = |ran: &Ran| -> Vec<String> {
            // The lines of the test harness depend on the real duration, which differs.
            ran.says
                .lines()
                .filter(|line| !line.starts_with("test "))
                .map(str::to_owned)
                .collect()
        };
        let (first, second) = (lines(&ran[0]), lines(&ran[1]));
        assert!(ran[0].held, "{}", ran[0].says);
        assert!(first.len() > 100, "seed {seed} says what happens");
        let differs = first.iter().zip(&second).find(|(a, b)| a != b);
        assert_eq!((differs, first.len()), (None, second.len()), "seed {seed}");
    }
}
