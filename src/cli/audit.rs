//! The command `roster audit`.

use std::{process::ExitCode, time::Duration};

use clap::Args;
use roster_model::Language;
use roster_ops::{audit::NodeAuditEntry, endpoints::GET_AUDIT_TRAIL};
use roster_process::terminal::say;
use roster_schema::AuditParams;

use crate::{ApiArgs, millis, moment, row, table, warn_of_missing_nodes};

/// Show who changed what. Asks all nodes, because each one has the changes that were requested from
/// it.
#[derive(Args)]
pub(super) struct AuditArgs {
    /// Only changes of services with this name prefix.
    #[arg(long, default_value = "")]
    service: String,
    /// Only changes of configs with this name prefix.
    #[arg(long, default_value = "", conflicts_with = "service")]
    data_id: String,
    /// Only changes by this user.
    #[arg(long, default_value = "")]
    user: String,
    /// Only this operation, such as updateInstance. docs/reference/permissions.md lists them.
    #[arg(long, default_value = "")]
    operation: String,
    /// Only changes within this time.
    #[arg(
        long,
        default_value = "1d",
        value_parser = humantime::parse_duration,
        value_name = "DURATION"
    )]
    since: Duration,
    /// Show at most this many changes, the newest.
    #[arg(long, default_value_t = 100)]
    limit: usize,
    #[command(flatten)]
    target: ApiArgs,
}

/// Runs `roster audit`: prints the matching entries of the audit trails of all nodes.
pub(super) async fn run(args: AuditArgs) -> anyhow::Result<ExitCode> {
    let target = if !args.service.is_empty() {
        format!("naming/{}", args.service)
    } else if !args.data_id.is_empty() {
        format!("config/{}", args.data_id)
    } else {
        String::new()
    };
    let params = AuditParams {
        target: target.into(),
        user: args.user.into(),
        operation: args.operation.into(),
        within: millis(args.since).into(),
        limit: args.limit.into(),
    };
    let report = args.target.call(GET_AUDIT_TRAIL, &params).await?;

    let mut table = table(&[
        "TIME",
        "USER",
        "FROM",
        "OPERATION",
        "FOR",
        "STATUS",
        "CHANGE",
    ]);
    for NodeAuditEntry { entry, .. } in &report.changes {
        table.add_row(row(&[
            &moment(entry.at),
            &entry.user_label(),
            &entry.from,
            &entry.operation,
            &entry.target,
            &entry.status,
            &entry.summary(Language::English),
        ]));
    }

    if report.cut {
        say(format_args!(
            "Only the newest {} changes are shown. Raise --limit (up to 1000), or add a filter.",
            report.changes.len()
        ));
    }
    warn_of_missing_nodes(&report.silent_nodes, &report.down_nodes);
    args.target.report(&report, &table.to_string())
}
