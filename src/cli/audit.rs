//! The command `roster audit`.

use std::{
    process::ExitCode,
    str::FromStr,
    time::{Duration, UNIX_EPOCH},
};

use clap::Args;
use roster_model::{Language, Millis};
use roster_ops::{audit::NodeAuditEntry, endpoints::LIST_AUDIT_ENTRIES};
use roster_process::terminal::say;
use roster_runtime::Clock;
use roster_schema::AuditParams;

use crate::{ApiArgs, grammar, millis, moment, printable, row, table, warn_of_missing_nodes};

/// Without `--since`, the period has this length.
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The start or the end of a period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TimeArg {
    /// So long before now.
    Ago(Duration),
    /// Milliseconds since 1970.
    At(Millis),
}

impl FromStr for TimeArg {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Ok(duration) = humantime::parse_duration(text) {
            return Ok(Self::Ago(duration));
        }

        let time = humantime::parse_rfc3339_weak(text)
            .or_else(|_| humantime::parse_rfc3339(&format!("{text}T00:00:00Z")))
            .map_err(|_| {
                "give a duration such as 2h, a date such as 2027-01-31, or a time in UTC such as \
                 2027-01-31T09:30:00Z"
            })?;
        let since_1970 = time.duration_since(UNIX_EPOCH).unwrap_or_default();
        Ok(Self::At(millis(since_1970)))
    }
}

/// Show who changed what.
///
/// Queries all nodes, and reports any gaps in their audit logs.
#[derive(Args)]
pub(super) struct AuditArgs {
    /// Only changes to services with this name prefix.
    #[arg(long, default_value = "")]
    service: String,
    /// Only changes to configs with this name prefix.
    #[arg(long, default_value = "", conflicts_with = "service")]
    data_id: String,
    /// Only changes by this user.
    #[arg(long, default_value = "")]
    user: String,
    /// Only this operation, such as updateInstance. docs/reference/permissions.md lists them.
    #[arg(long, default_value = "")]
    operation: String,
    /// Only changes to this namespace and its permissions; * for all.
    #[arg(long, short, default_value = "*", value_parser = grammar::namespace_or_all)]
    namespace: String,
    /// Start time: a duration before now (2h), a date, or a UTC time (2027-01-31T09:30:00Z)
    /// [default: one day before --until]
    #[arg(long, value_name = "TIME")]
    since: Option<TimeArg>,
    /// End time, in the same formats. A date means the start of that day [default: now]
    #[arg(long, value_name = "TIME")]
    until: Option<TimeArg>,
    /// Maximum number of changes to show. The newest are kept.
    #[arg(long, default_value_t = 100)]
    limit: usize,
    #[command(flatten)]
    target: ApiArgs,
}

/// Runs `roster audit`: prints the matching entries of the audit log.
pub(super) async fn run(args: AuditArgs) -> anyhow::Result<ExitCode> {
    let target = if !args.service.is_empty() {
        format!("naming/{}", args.service)
    } else if !args.data_id.is_empty() {
        format!("config/{}", args.data_id)
    } else {
        String::new()
    };

    let end_at = args.until.map(|until| match until {
        TimeArg::Ago(duration) => Clock::default().now().wall.saturating_sub(millis(duration)),
        TimeArg::At(at) => at,
    });
    let since = args.since.unwrap_or(match end_at {
        Some(end) => TimeArg::At(end.saturating_sub(millis(DAY))),
        None => TimeArg::Ago(DAY),
    });
    // Each node measures a duration with the clock by which it has dated its entries.
    let (within, start_at) = match since {
        TimeArg::Ago(duration) => (Some(millis(duration)), None),
        TimeArg::At(at) => (None, Some(at)),
    };

    let params = AuditParams {
        target: target.into(),
        user: args.user.into(),
        operation: args.operation.into(),
        namespace: args.namespace.into(),
        within_millis: within.into(),
        start_at: start_at.into(),
        end_at: end_at.into(),
        limit: args.limit.into(),
    };
    let report = args.target.call(LIST_AUDIT_ENTRIES, &params).await?;

    let mut table = table(&[
        "TIME",
        "USER",
        "FROM",
        "OPERATION",
        "RESOURCE",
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

    if report.truncated {
        say(format_args!(
            "Only the newest {} changes are shown. Raise --limit (up to 1000), or add a filter.",
            report.changes.len()
        ));
    }
    warn_of_missing_nodes(&report.unresponsive_nodes, &report.down_nodes);
    for gap in &report.gaps {
        say(format_args!("{}", printable(&gap.message)));
    }
    args.target.report(&report, &table.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_a_duration_a_date_or_a_time_in_utc() {
        assert_eq!("1d".parse(), Ok(TimeArg::Ago(DAY)));
        assert_eq!("1970-01-02".parse(), Ok(TimeArg::At(86_400_000)));
        assert_eq!("1970-01-01T00:01:00Z".parse(), Ok(TimeArg::At(60_000)));
        for wrong in ["yesterday", "2027-01-31T09:30:00+08:00"] {
            assert!(wrong.parse::<TimeArg>().is_err(), "{wrong}");
        }
    }
}
