//! Simulated power cuts. After each of them, all acknowledged data must still be there.
//!
//! The test starts itself again as a writer that works with a real store. A preloaded library
//! records all its writes and syncs in order. The test then creates the files as a power cut at a
//! random moment would leave them, opens the store, and compares it with what was acknowledged.
//!
//! `POWER_CUTS` sets the number of cuts, and `POWER_CUT_SEED` the seed. The same seed repeats the
//! operations and the cuts, but not the timing of threads.

mod promises;
mod trace;
mod writer;

use std::{env, fs, path::Path, process::Command};

use roster_chaos::shim;
use roster_engine_test_support::Chance;
use roster_model::limits;
use tempfile::TempDir;
use trace::{Files, Step};
use writer::Workload;

const SHIM: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/cluster/power_cut/shim.rs"
);
const ROOT: &str = "SHIM_ROOT";
const SEED: &str = "POWER_CUT_SEED";
const WORKLOAD: &str = "POWER_CUT_WORKLOAD";
const IS_CHILD: &str = "POWER_CUT_CHILD";
const CUTS: &str = "POWER_CUTS";

fn number(name: &str, otherwise: u64) -> u64 {
    env::var(name).map_or(otherwise, |text| text.parse().expect("a number"))
}

/// Uses a directory in memory if there is one. The test creates many files, and syncing them is
/// useless.
fn scratch() -> TempDir {
    let memory = Path::new("/dev/shm");
    if memory.is_dir() {
        tempfile::tempdir_in(memory)
    } else {
        tempfile::tempdir()
    }
    .expect("a directory")
}

/// Runs a writer. Returns its data directory and the trace of its writes.
fn written(dir: &Path, seed: u64, workload: Workload) -> (String, Vec<u8>) {
    let (root, trace) = (dir.join("root"), dir.join("trace"));
    fs::create_dir(&root).expect("a directory");
    let done = Command::new(env::current_exe().expect("this test"))
        .args([
            "--exact",
            "power_cut::writes_until_it_is_done",
            "--ignored",
            "--nocapture",
        ])
        .env(
            "LD_PRELOAD",
            shim::compile(Path::new(SHIM), dir).expect("a library"),
        )
        .env(ROOT, &root)
        .env("SHIM_TRACE", &trace)
        .env(SEED, seed.to_string())
        .env(WORKLOAD, serde_json::to_string(&workload).expect("JSON"))
        .output()
        .expect("starts");
    assert!(
        done.status.success(),
        "{}",
        String::from_utf8_lossy(&done.stderr)
    );
    (
        root.to_str().expect("a name").to_owned(),
        fs::read(trace).expect("a trace"),
    )
}

/// Cuts the power at random moments, and returns the errors after each cut.
fn cut(
    dir: &Path,
    workload: Workload,
    cuts: u64,
    data_syncs: bool,
    chance: &mut Chance,
) -> Vec<String> {
    let (root, trace) = written(dir, chance.next_u64(), workload);
    let steps = trace::parse(&trace);
    let mut points: Vec<usize> = (0..cuts).map(|_| chance.index(steps.len() + 1)).collect();
    points.sort_unstable();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    let (mut files, mut done, mut faults) = (Files::default(), 0, Vec::new());
    for point in points {
        steps[done..point]
            .iter()
            .for_each(|step| files.step(step, data_syncs));
        done = point;
        let image = dir.join("image");
        files.after_cut(&root, &image, chance);
        let notes = std::str::from_utf8(files.read(&format!("{root}/notes"))).expect("a text");
        if let Err(fault) = runtime.block_on(promises::check(&image, notes)) {
            faults.push(format!("step {point} of {}: {fault}", steps.len()));
        }
        if image.exists() {
            fs::remove_dir_all(&image).expect("is removed");
        }
    }
    faults
}

/// Checks the store after each of many power cuts.
fn assert_survives(workload: Workload) {
    let (seed, cuts) = (number(SEED, 1), number(CUTS, 150));
    // A large store takes much longer to open.
    let cuts = match workload {
        Workload::Mixed => cuts,
        Workload::Bulk { .. } => cuts.div_ceil(2),
    };
    println!("{SEED}={seed} {CUTS}={cuts}");
    let (mut chance, mut left) = (Chance::new(seed, 0), cuts);
    while left > 0 {
        let dir = scratch();
        let some = left.min(500);
        let faults = cut(dir.path(), workload, some, true, &mut chance);
        assert!(
            faults.is_empty(),
            "{SEED}={seed}: {} of {some} cuts:\n{}",
            faults.len(),
            faults.join("\n")
        );
        left -= some;
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
fn acknowledged_data_survives_every_power_cut() {
    assert_survives(Workload::Mixed);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
fn the_largest_values_of_one_writer_survive() {
    let workload = Workload::Bulk {
        writers: 1,
        bytes: limits::VALUE_BYTES,
        rounds: 6,
    };
    assert_survives(workload);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
fn large_values_of_four_writers_survive() {
    let workload = Workload::Bulk {
        writers: 4,
        bytes: limits::CONFIG_BYTES / 4,
        rounds: 8,
    };
    assert_survives(workload);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
fn values_of_32_writers_survive() {
    let workload = Workload::Bulk {
        writers: 32,
        bytes: 16_000,
        rounds: 20,
    };
    assert_survives(workload);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
fn a_small_write_costs_one_write_and_one_sync() {
    const ROUNDS: usize = 200;
    let workload = Workload::Bulk {
        writers: 1,
        bytes: 200,
        rounds: ROUNDS,
    };
    let (_, trace) = written(scratch().path(), number(SEED, 1), workload);

    // The notes show where the appends begin and end. The first operation is the vote.
    let steps = trace::parse(&trace);
    let note = |start: &str| {
        let found = steps.iter().enumerate().find_map(|(at, step)| match step {
            Step::Write { handle, bytes, .. } if bytes.starts_with(start.as_bytes()) => {
                Some((at, *handle))
            }
            _ => None,
        });
        found.expect("a note")
    };
    let (first, notes) = note("op 2 ");
    let (last, _) = note(&format!("ack {}\n", ROUNDS + 1));

    let (mut writes, mut syncs) = (0, 0);
    for step in &steps[first..last] {
        match step {
            Step::Write { handle, .. } if *handle != notes => writes += 1,
            Step::Sync { .. } => syncs += 1,
            _ => {}
        }
    }
    println!("{ROUNDS} appends: {writes} writes, {syncs} syncs");
    assert_eq!(syncs, ROUNDS);
    // sled writes once more at the end of each segment.
    assert!(writes <= ROUNDS + ROUNDS / 50, "{writes}");
}

/// sled alone does not sync its data in this way. A damaged store can leave a thread in an endless
/// loop, so this test runs in a process of its own.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
fn missing_syncs_are_noticed() {
    if env::var_os(IS_CHILD).is_none() {
        let child = Command::new(env::current_exe().expect("this test"))
            .args(["--exact", "power_cut::missing_syncs_are_noticed"])
            .env(IS_CHILD, "1")
            .output()
            .expect("starts");
        let printed = String::from_utf8_lossy(&child.stdout);
        return assert!(printed.contains("ok. 1 passed"), "{printed}");
    }
    let (seed, dir) = (number(SEED, 1), scratch());
    let faults = cut(
        dir.path(),
        Workload::Mixed,
        30,
        false,
        &mut Chance::new(seed, 0),
    );
    assert!(faults.len() >= 10, "{SEED}={seed}: {faults:?}");
}

/// The writer. It does nothing unless the test starts it.
#[test]
#[ignore = "is started by the others"]
fn writes_until_it_is_done() {
    let Ok(root) = env::var(ROOT) else { return };
    let root = Path::new(&root);
    let workload = serde_json::from_str(&env::var(WORKLOAD).expect("is set")).expect("a workload");
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    runtime
        .expect("a runtime")
        .block_on(writer::work(root, number(SEED, 1), workload));
}
