//! The command `roster doctor`.

use std::{process::ExitCode, time::Duration};

use clap::Args;
use reqwest::Method;
use roster_schema::{DoctorFinding, DoctorReport};

use crate::{ApiArgs, joined, printable};

/// Timeout. It is longer than nodes with different lists get to agree.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Check a running cluster and its clients, and say what is wrong and what to do. Asks all nodes.
/// The exit code is 1 if something does not work.
#[derive(Args)]
pub(super) struct DoctorArgs {
    #[command(flatten)]
    target: ApiArgs,
}

/// Runs `roster doctor`: prints the findings of all nodes with advice. The exit code is 1 if a
/// finding is serious.
pub(super) async fn run(args: DoctorArgs) -> anyhow::Result<ExitCode> {
    let report: DoctorReport = args
        .target
        .call(TIMEOUT, Method::GET, "/doctor", &[], Vec::new())
        .await?;
    let mut lines = Vec::new();
    for DoctorFinding {
        serious,
        problem,
        advice,
        nodes,
        ..
    } in &report.findings
    {
        let kind = if *serious { "PROBLEM" } else { "WARNING" };
        lines.push(format!(
            "{kind}  {}\n         {}",
            printable(problem),
            printable(advice)
        ));
        if !nodes.is_empty() {
            lines.push(format!("         Found by {}.", joined(nodes)));
        }
    }
    if lines.is_empty() {
        lines.push(format!(
            "no problem found (nodes asked: {})",
            report.nodes.len()
        ));
    }
    args.target.report(&report, &lines.join("\n"))?;
    let is_serious = report.findings.iter().any(|finding| finding.serious);
    Ok(if is_serious {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    })
}
