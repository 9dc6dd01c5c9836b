//! The commands `roster service losses` and `roster service dependencies`.

use std::process::ExitCode;

use roster_model::{DEFAULT_GROUP, DEFAULT_NAMESPACE};
use serde_json::Value;

use crate::{ApiArgs, ServiceGroup, items, say_missing, table, text};

/// Formats the name of a service in a JSON response for printing. Adds its group and its namespace if they are not the
/// defaults.
fn service_name(service: &Value) -> String {
    let parts = [("group", DEFAULT_GROUP), ("namespace", DEFAULT_NAMESPACE)];
    let parts = parts.into_iter().filter(|(part, default)| service[part] != *default);
    parts.fold(text(service, "name"), |name, (part, _)| format!("{name} ({part} {})", text(service, part)))
}

/// The name to print for a caller or a callee in a JSON response: that of its service, or that of its application if it
/// has no service.
fn dependency_name(one: &Value) -> String {
    if one["service"].is_null() { text(one, "app") } else { service_name(&one["service"]) }
}

/// Runs `roster service losses`: prints each incident, with the services that lost instances and their callers.
pub(super) async fn losses(target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let answer = target.get("/losses", &[]).await?;
    let mut lines = Vec::new();
    for incident in items(&answer["incidents"]) {
        lines.push(text(incident, "text"));
        for one in items(&incident["services"]) {
            let callers: Vec<String> = items(&one["callers"]).iter().map(dependency_name).collect();
            let callers =
                if callers.is_empty() { String::new() } else { format!(", called by {}", callers.join(", ")) };
            lines.push(format!(
                "  {}: {} lost, {} left{callers}",
                service_name(&one["service"]),
                one["lost"],
                one["left"]
            ));
        }
    }
    if lines.is_empty() {
        lines.push("No service has lost instances.".into());
    }
    say_missing(&answer);
    target.report(&answer, &lines.join("\n"))
}

/// Runs `roster service dependencies`: prints the callers and callees of a service, as its subscriptions show them.
pub(super) async fn dependencies(service: &str, place: &ServiceGroup, target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let query = [("service", service), ("group", &place.group), ("namespace", &place.namespace)];
    let answer = target.get("/services/dependencies", &query).await?;
    let mut table = table(&["CALLER", "", "CALLEE", "CONNECTIONS"]);
    for one in items(&answer["callers"]) {
        table.add_row([&dependency_name(one), "->", service, &one["clients"].to_string()]);
    }
    for one in items(&answer["callees"]) {
        table.add_row([service, "->", &dependency_name(one), &one["clients"].to_string()]);
    }
    say_missing(&answer);
    target.report(&answer, &format!("{table}\nThese are subscriptions, not measured calls."))
}
