//! The commands `roster service losses` and `roster service dependencies`.

use std::process::ExitCode;

use roster_model::{DEFAULT_GROUP, DEFAULT_NAMESPACE};
use roster_schema::{
    AffectedService, DependencyEntry, NoInput, ServiceName, ServiceParams, endpoints,
};

use crate::{ApiArgs, ServiceGroup, printable, row, table, warn_of_missing_nodes};

/// The name of a service, with its group and its namespace if they are not the defaults.
fn service_name(service: &ServiceName) -> String {
    let mut name = service.name.to_string();
    if service.group != DEFAULT_GROUP {
        name += &format!(" (group {})", service.group);
    }
    if service.namespace != DEFAULT_NAMESPACE {
        name += &format!(" (namespace {})", service.namespace);
    }
    name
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
    let answer = target.call(endpoints::LIST_LOSSES, &NoInput).await?;

    let mut lines = Vec::new();
    for incident in &answer.incidents {
        lines.push(printable(&incident.text));
        lines.extend(incident.services.iter().map(describe_loss));
    }
    if lines.is_empty() {
        lines.push("No service has lost instances.".into());
    }

    warn_of_missing_nodes(&answer.silent_nodes, &[]);
    target.report(&answer, &lines.join("\n"))
}

/// The indented line for one service of an incident.
fn describe_loss(affected: &AffectedService) -> String {
    let name = service_name(&affected.service);
    let mut line = format!("  {name}: {} lost, {} left", affected.lost, affected.left);
    if !affected.callers.is_empty() {
        let callers: Vec<String> = affected.callers.iter().map(dependency_name).collect();
        line += &format!(", called by {}", callers.join(", "));
    }
    printable(&line)
}

/// Runs `roster service dependencies`: prints the callers and callees of a service, as its
/// subscriptions show them.
pub(super) async fn dependencies(
    service: &str,
    place: &ServiceGroup,
    target: &ApiArgs,
) -> anyhow::Result<ExitCode> {
    let params = ServiceParams {
        service: place.reference(service),
    };
    let answer = target.call(endpoints::LIST_DEPENDENCIES, &params).await?;

    let mut table = table(&["CALLER", "", "CALLEE", "CONNECTIONS"]);
    for caller in &answer.callers {
        let name = dependency_name(caller);
        table.add_row(row(&[&name, &"->", &service, &caller.clients]));
    }
    for callee in &answer.callees {
        let name = dependency_name(callee);
        table.add_row(row(&[&service, &"->", &name, &callee.clients]));
    }

    warn_of_missing_nodes(&answer.silent_nodes, &[]);
    target.report(
        &answer,
        &format!("{table}\nThese are subscriptions, not measured calls."),
    )
}
