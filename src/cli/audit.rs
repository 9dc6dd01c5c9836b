//! The command `roster audit`.

use std::{process::ExitCode, time::Duration};

use clap::Args;
use roster_auth::audit::AuditEntry;
use roster_model::Language;
use roster_process::terminal::print;
use serde::Deserialize;

use crate::{ApiArgs, items, moment, printable, say_missing, table};

/// Show who changed what. Asks all nodes, because each one has the changes that were requested from it.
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
    let answer = args.target.get("/access/audit", &query).await?;
    if args.target.json {
        print(format_args!("{answer}"))?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut table = table(&["TIME", "USER", "FROM", "OPERATION", "FOR", "STATUS", "CHANGE"]);
    for entry in items(&answer["changes"]) {
        let entry = AuditEntry::deserialize(entry)?;
        let change = entry.summary(Language::English);
        let AuditEntry { at, user, from, operation, target, status, .. } = entry;
        let cells = [
            &moment(at),
            &*user.unwrap_or_default(),
            &from.to_string(),
            &operation,
            &target,
            &status.to_string(),
            &change,
        ];
        table.add_row(cells.map(printable));
    }
    print(format_args!("{table}"))?;
    say_missing(&answer);
    Ok(ExitCode::SUCCESS)
}
