//! The command `roster audit`.

use std::{process::ExitCode, time::Duration};

use clap::Args;
use roster_auth::audit::AuditEntry;
use roster_model::Language;
use roster_ops::audit::{AuditReport, NodeAuditEntry};

use crate::{ApiArgs, moment, row, say_missing, table};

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
    #[arg(long, default_value = "1d", value_parser = humantime::parse_duration, value_name = "DURATION")]
    since: Duration,
    /// Show at most this many changes, the newest.
    #[arg(long, default_value_t = 100)]
    limit: usize,
    #[command(flatten)]
    target: ApiArgs,
}

/// Runs `roster audit`: prints the matching entries of the audit trails of all nodes.
pub(super) async fn run(args: AuditArgs) -> anyhow::Result<ExitCode> {
    let within = args.since.as_millis().to_string();
    let of = match (args.service.as_str(), args.data_id.as_str()) {
        ("", "") => String::new(),
        ("", data_id) => format!("config/{data_id}"),
        (service, _) => format!("naming/{service}"),
    };
    let limit = args.limit.to_string();
    let query = [
        ("target", of.as_str()),
        ("user", &args.user),
        ("operation", &args.operation),
        ("within", &within),
        ("limit", &limit),
    ];
    let report: AuditReport = args.target.get("/access/audit", &query).await?;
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
        let AuditEntry {
            at,
            user,
            from,
            operation,
            target,
            status,
            ..
        } = entry;
        let user = user.as_deref().unwrap_or_default();
        table.add_row(row(&[
            &moment(*at),
            &user,
            from,
            operation,
            target,
            status,
            &entry.summary(Language::English),
        ]));
    }
    say_missing(&report.silent_nodes, &report.down_nodes);
    args.target.report(&report, &table.to_string())
}
