//! The command `roster doctor`.

use std::{process::ExitCode, time::Duration};

use clap::Args;
use reqwest::Method;
use roster_process::terminal::print;

use crate::{ApiArgs, items, text, texts};

/// Timeout. It is longer than nodes with different lists get to agree.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Check a running cluster and its clients, and say what is wrong and what to do. Asks all nodes. The exit code is 1 if something
/// does not work.
#[derive(Args)]
pub(super) struct DoctorArgs {
    #[command(flatten)]
    target: ApiArgs,
}

/// Runs `roster doctor`: prints the findings of all nodes with advice. The exit code is 1 if a finding is serious.
pub(super) async fn run(args: DoctorArgs) -> anyhow::Result<ExitCode> {
    let answer = args.target.call(TIMEOUT, Method::GET, "/doctor", &[], None).await?;
    let findings = items(&answer["findings"]);
    if args.target.json {
        print(format_args!("{answer}"))?;
    } else {
        for finding in findings {
            let kind = if finding["serious"] == true { "PROBLEM" } else { "WARNING" };
            print(format_args!("{kind}  {}\n         {}", text(finding, "problem"), text(finding, "advice")))?;
            let nodes = texts(&finding["nodes"]);
            if !nodes.is_empty() {
                print(format_args!("         Found by {nodes}."))?;
            }
        }
        if findings.is_empty() {
            print(format_args!("no problem found (nodes asked: {})", items(&answer["nodes"]).len()))?;
        }
    }
    let is_serious = findings.iter().any(|finding| finding["serious"] == true);
    Ok(if is_serious { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}
