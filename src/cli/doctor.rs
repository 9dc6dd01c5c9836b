//! The command `roster doctor`.

use std::{process::ExitCode, time::Duration};

use clap::Args;
use hyper::Method;
use serde_json::Value;

use crate::{
    cli::{ApiArgs, client::call_for, printable, texts},
    runtime::terminal::print,
};

/// Timeout. It is longer than nodes with different lists get to agree.
const PATIENCE: Duration = Duration::from_secs(30);

/// Check a running cluster and its clients, and say what is wrong and what to do. Asks all nodes. The exit code is 1 if something
/// does not work.
#[derive(Args)]
pub(super) struct DoctorArgs {
    #[command(flatten)]
    target: ApiArgs,
}

pub(super) async fn run(args: DoctorArgs) -> anyhow::Result<ExitCode> {
    let answer = call_for(PATIENCE, &args.target.server, Method::GET, "/doctor", &[], None).await?;
    let findings = answer["findings"].as_array().cloned().unwrap_or_default();
    if args.target.json {
        print(format_args!("{answer}"))?;
    } else {
        for finding in &findings {
            let text = |name: &str| printable(finding[name].as_str().unwrap_or_default());
            let kind = if finding["serious"] == true { "PROBLEM" } else { "WARNING" };
            print(format_args!("{kind}  {}\n         {}", text("problem"), text("advice")))?;
            let nodes = texts(&finding["nodes"]);
            if !nodes.is_empty() {
                print(format_args!("         Found by {nodes}."))?;
            }
        }
        if findings.is_empty() {
            let asked = answer["nodes"].as_array().map_or(0, Vec::len);
            print(format_args!("no problem found (nodes asked: {asked})"))?;
        }
    }
    let is_serious = findings.iter().any(|finding: &Value| finding["serious"] == true);
    Ok(if is_serious { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}
