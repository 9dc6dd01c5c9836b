//! `roster chaos`: breaks a real cluster under real load, and checks that nothing is lost or late.
//!
//! Follow one registration. A provider of the workload registers a new version of its instance, and
//! notes the acknowledgement. Its node is then killed. The provider connects to the next node and
//! registers again, as an SDK would. Meanwhile subscribers check each push, and report how long the
//! change took and whether a list lacked the instance. The judge compares these observations with
//! the deadlines and with the faults. After the last repair, all nodes and subscribers must list
//! exactly what the providers have registered. The report says what each fault cost.
//!
//! - `local.rs` tests nodes that it starts itself (`nodes.rs`), and `deployed/` the cluster of
//!   `--server`. Both use `run.rs`, and see the cluster as a `Target`.
//! - `workload/` has the clients. `monitor.rs` watches the nodes, and `stall.rs` this machine.
//!   `losses.rs` follows what the real applications of a deployed cluster lose.
//! - `fault.rs` lists the faults. `sequence.rs` kills nodes one fault at a time. `inject/` makes
//!   faults overlap, with signals, a proxy between the nodes, and a preloaded library (`shim/`).
//!   None of it needs privileges. `platform.rs` tests what works on this machine.
//! - `promise.rs` lists the promises, deadlines and exemptions, and `judge/` applies them.
//!   `linearizability.rs` checks the histories, and `checker.rs` the final state.
//! - `journal.rs` records what happens. `progress.rs` and `report/` show it.

mod args;
mod checker;
mod control;
mod data_files;
mod deployed;
mod explanation;
mod fault;
mod http_client;
mod incident;
mod inject;
mod journal;
mod judge;
pub mod linearizability;
mod local;
mod losses;
mod monitor;
mod nodes;
mod platform;
mod progress;
mod promise;
mod random;
mod report;
mod run;
mod sample;
mod schedule;
mod sequence;
pub mod shim;
mod stall;
mod target;
mod wait;
mod workload;

use std::{fs, process::ExitCode};

use anyhow::{Context, Result};
use futures_util::future::LocalBoxFuture;
use roster_process::terminal::say;

use self::report::Verdict;
pub use self::{
    args::ChaosArgs,
    data_files::{copy_directory, file_bytes, files_below, flip_bit},
};

/// Runs `roster chaos`, and prints its report. The exit code is 0 if the run passed, 1 if a promise
/// was broken, and 3 if the run was inconclusive. Fails if the run cannot begin.
pub fn run(args: ChaosArgs) -> LocalBoxFuture<'static, Result<ExitCode>> {
    Box::pin(execute(args))
}

async fn execute(args: ChaosArgs) -> Result<ExitCode> {
    let is_temporary = args.report.is_none();
    let dir = match &args.report {
        Some(dir) => dir.clone(),
        None => std::env::temp_dir().join(format!("roster-chaos-{}", std::process::id())),
    };
    fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;

    let result = if args.server.is_empty() {
        local::test(&args, &dir).await
    } else {
        deployed::test(&args, &dir).await
    };
    if result.is_err() && is_temporary {
        // The directory stays if it has logs that explain the error.
        let _ = fs::remove_dir(&dir);
    }

    let report = result?;
    if report.result == Verdict::Passed && is_temporary {
        fs::remove_dir_all(&dir)?;
    } else {
        let page = report.write(&dir)?;
        say(format_args!("the report is in {}", page.display()));
    }
    report.print(args.json)?;
    Ok(report.result.exit_code())
}
