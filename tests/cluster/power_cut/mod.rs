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
use tempfile::TempDir;
use trace::Files;

const SHIM: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/cluster/power_cut/shim.rs"
);
const ROOT: &str = "SHIM_ROOT";
const SEED: &str = "POWER_CUT_SEED";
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
fn written(dir: &Path, seed: u64) -> (String, Vec<u8>) {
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
fn cut(dir: &Path, cuts: u64, data_syncs: bool, chance: &mut Chance) -> Vec<String> {
    let (root, trace) = written(dir, chance.next_u64());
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

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
fn acknowledged_data_survives_every_power_cut() {
    let (seed, cuts) = (number(SEED, 1), number(CUTS, 150));
    println!("{SEED}={seed} {CUTS}={cuts}");
    let (mut chance, mut left) = (Chance::new(seed, 0), cuts);
    while left > 0 {
        let dir = scratch();
        let some = left.min(500);
        let faults = cut(dir.path(), some, true, &mut chance);
        assert!(
            faults.is_empty(),
            "{SEED}={seed}: {} of {some} cuts:\n{}",
            faults.len(),
            faults.join("\n")
        );
        left -= some;
    }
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
    let faults = cut(dir.path(), 30, false, &mut Chance::new(seed, 0));
    assert!(faults.len() >= 10, "{SEED}={seed}: {faults:?}");
}

/// The writer. It does nothing unless the test starts it.
#[test]
#[ignore = "is started by the others"]
fn writes_until_it_is_done() {
    let Ok(root) = env::var(ROOT) else { return };
    let root = Path::new(&root);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    runtime
        .expect("a runtime")
        .block_on(writer::work(root, number(SEED, 1)));
}
