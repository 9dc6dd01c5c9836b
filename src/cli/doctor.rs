//! The command `roster doctor`.

use std::{process::ExitCode, time::Duration};

use clap::Args;
use roster_schema::{ClusterVerdict, DoctorParams, DoctorReport, Severity, endpoints};

use crate::{ApiArgs, cluster_health::format_verdict, joined, printable, success_if};

/// Timeout. It is longer than nodes with different lists get to agree.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Find problems in the cluster and its clients.
///
/// Queries all nodes, and suggests a fix for each problem. The exit code is 1 if a problem is
/// serious.
#[derive(Args)]
pub(super) struct DoctorArgs {
    #[command(flatten)]
    target: ApiArgs,
}

/// Runs `roster doctor`: prints the findings of all nodes with advice. The exit code is 1 if a
/// finding is critical.
pub(super) async fn run(args: DoctorArgs) -> anyhow::Result<ExitCode> {
    let report = args
        .target
        .call_within(
            TIMEOUT,
            endpoints::GET_DOCTOR_REPORT,
            &DoctorParams::default(),
        )
        .await?;
    args.target.report(&report, &describe(&report))?;

    Ok(success_if(!has_critical_finding(&report)))
}

fn has_critical_finding(report: &DoctorReport) -> bool {
    report
        .findings
        .iter()
        .any(|finding| finding.severity == Severity::Critical)
}

/// Formats the verdict, and each finding with its advice, and with the nodes that found it.
fn describe(report: &DoctorReport) -> String {
    if report.findings.is_empty() {
        return format!("no problems found (nodes checked: {})", report.nodes.len());
    }

    // The verdict is only about the nodes. It must not read as if all were well.
    let mut verdict = format_verdict(&report.health);
    if has_critical_finding(report) && report.health.verdict == ClusterVerdict::Healthy {
        verdict = format!("something does not work, although the nodes are {verdict}");
    }

    let mut lines = vec![verdict];
    for finding in &report.findings {
        let kind = if finding.severity == Severity::Critical {
            "PROBLEM"
        } else {
            "WARNING"
        };
        lines.push(format!("{kind}  {}", printable(&finding.message)));
        lines.push(format!("         {}", printable(&finding.advice)));
        if !finding.nodes.is_empty() {
            lines.push(format!("         Found by {}.", joined(&finding.nodes)));
        }
    }
    lines.join("\n")
}
