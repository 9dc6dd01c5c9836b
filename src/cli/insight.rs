//! The commands `roster service losses` and `roster service dependencies`.

use std::process::ExitCode;

use roster_model::{DEFAULT_GROUP, DEFAULT_NAMESPACE};
use roster_schema::{AffectedService, DependencyEntry, DependencyList, IncidentList, ServiceName};

use crate::{ApiArgs, ServiceGroup, printable, row, say_missing, table};

/// The name of a service, with its group and its namespace if they are not the defaults.
fn service_name(
    ServiceName {
        namespace,
        group,
        name,
    }: &ServiceName,
) -> String {
    let parts = [
        ("group", group, DEFAULT_GROUP),
        ("namespace", namespace, DEFAULT_NAMESPACE),
    ];
    let parts = parts
        .into_iter()
        .filter(|(_, value, default)| value != default);
    parts.fold(name.to_string(), |name, (part, value, _)| {
        format!("{name} ({part} {value})")
    })
}

/// The name of a caller or a callee: that of its service, or that of its application if it has no
/// service.
fn dependency_name(one: &DependencyEntry) -> String {
    one.service
        .as_ref()
        .map_or_else(|| one.app.to_string(), service_name)
}

/// Runs `roster service losses`: prints each incident, with the services that lost instances and
/// their callers.
pub(super) async fn losses(target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let answer: IncidentList = target.get("/losses", &[]).await?;
    let mut lines = Vec::new();
    for incident in &answer.incidents {
        lines.push(printable(&incident.text));
        for AffectedService {
            service,
            lost,
            left,
            callers,
            ..
        } in &incident.services
        {
            let callers: Vec<String> = callers.iter().map(dependency_name).collect();
            let callers = if callers.is_empty() {
                String::new()
            } else {
                format!(", called by {}", callers.join(", "))
            };
            lines.push(printable(&format!(
                "  {}: {lost} lost, {left} left{callers}",
                service_name(service)
            )));
        }
    }
    if lines.is_empty() {
        lines.push("No service has lost instances.".into());
    }
    say_missing(&answer.silent_nodes, &[]);
    target.report(&answer, &lines.join("\n"))
}

/// Runs `roster service dependencies`: prints the callers and callees of a service, as its
/// subscriptions show them.
pub(super) async fn dependencies(
    service: &str,
    place: &ServiceGroup,
    target: &ApiArgs,
) -> anyhow::Result<ExitCode> {
    let answer: DependencyList = target
        .get("/services/dependencies", &place.query(service, &[]))
        .await?;
    let mut table = table(&["CALLER", "", "CALLEE", "CONNECTIONS"]);
    for one in &answer.callers {
        table.add_row(row(&[&dependency_name(one), &"->", &service, &one.clients]));
    }
    for one in &answer.callees {
        table.add_row(row(&[&service, &"->", &dependency_name(one), &one.clients]));
    }
    say_missing(&answer.silent_nodes, &[]);
    target.report(
        &answer,
        &format!("{table}\nThese are subscriptions, not measured calls."),
    )
}
