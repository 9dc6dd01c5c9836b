//! The command `roster audit`.

use std::{process::ExitCode, time::Duration};

use clap::Args;
use serde_json::Value;

use crate::{
    cli::{ApiArgs, address, items, moment, printable, say_missing, table, text},
    runtime::terminal::print,
};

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
    /// Only this operation, such as updateInstance. docs/security.md lists them.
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
        let at = moment(entry["at"].as_u64().unwrap_or_default());
        let (status, change) = (entry["status"].to_string(), printable(&change(entry)));
        // Several instances of a service may have changed.
        let request = &entry["request"];
        let port =
            request["port"].as_str().and_then(|port| port.parse().ok()).unwrap_or_else(|| request["port"].clone());
        let instance = request["ip"].as_str().map(|ip| format!(" {}", address(ip, &port)));
        let target = text(entry, "target") + &instance.unwrap_or_default();
        table.add_row([at, text(entry, "user"), text(entry, "from"), text(entry, "operation"), target, status, change]);
    }
    print(format_args!("{table}"))?;
    say_missing(&answer);
    Ok(ExitCode::SUCCESS)
}

/// What changed, or what was asked for if nobody knows what changed.
fn change(entry: &Value) -> String {
    let count = entry["count"].as_u64().filter(|count| *count > 1).map(|count| format!("{count} times")).into_iter();
    let (before, after) = (&entry["before"], &entry["after"]);
    if before.is_null() && after.is_null() {
        let request = entry["request"].as_object().into_iter().flatten();
        return count.chain(request.map(|(name, value)| format!("{name}={value}"))).collect::<Vec<_>>().join(" ");
    }
    let members = |value: &Value| value.as_object().cloned().unwrap_or_default();
    let (old, new) = (members(before), members(after));
    if old.is_empty() && new.is_empty() {
        return format!("{before} -> {after}");
    }
    let names: std::collections::BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let shown = |value: Option<&Value>| value.map_or_else(|| "nothing".to_owned(), Value::to_string);
    let changes = names.into_iter().map(|name| format!("{name}: {} -> {}", shown(old.get(name)), shown(new.get(name))));
    changes.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_change_is_shown_in_a_line() {
        let of = |before: Value, after: Value| {
            change(&json!({"before": before, "after": after, "request": {"a": "b"}, "count": 3}))
        };
        assert_eq!(of(json!({"weight": 1}), json!({"weight": 2})), "weight: 1 -> 2");
        assert_eq!(of(Value::Null, json!({"name": "s"})), r#"name: nothing -> "s""#);
        assert_eq!(of(json!(["n1"]), json!(["n1", "n2"])), r#"["n1"] -> ["n1","n2"]"#);
        assert_eq!(of(Value::Null, Value::Null), r#"3 times a="b""#);
    }
}
