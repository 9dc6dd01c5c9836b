//! The command `roster host`.

use std::{process::ExitCode, time::Duration};

use clap::{Args, Subcommand};
use roster_model::{DEFAULT_NAMESPACE, limits::MAINTENANCE_MILLIS};
use roster_process::terminal::say;
use roster_schema::{
    DisabledList, DisabledListParams, ErrorCode, HostDrainRequest, HostMaintenance, HostParams,
    endpoints,
};
use serde_json::json;

use crate::{
    ApiArgs,
    client::with_advice,
    drain::{WaitArgs, describe_outcome, name_services},
    failover::RequestEffect,
    grammar, millis, moment,
    plan::PlanArgs,
    printable, row, success_if, table,
    wrong_names::IgnoreNotFound,
};

#[derive(Subcommand)]
pub(super) enum HostCommand {
    /// List the hosts in maintenance.
    List {
        /// Only this namespace [default: all namespaces]
        #[arg(long, short, default_value = "*", hide_default_value = true)]
        #[arg(value_parser = grammar::namespace_or_all)]
        namespace: String,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Remove a host's instances from traffic for maintenance.
    ///
    /// Waits until it is safe to stop them. Instances that the host registers later are also
    /// excluded, even after a reboot.
    ///
    /// Maintenance ends with `roster host enable`, or expires after --for. Run the command again to
    /// extend it. The exit code is 1 if some subscribers may still send traffic after the timeout.
    Drain(DrainArgs),
    /// End a host's maintenance, so that it receives traffic again.
    Enable {
        #[command(flatten)]
        host: HostArgs,
        #[command(flatten)]
        missing: IgnoreNotFound,
    },
}

#[derive(Args)]
pub(super) struct HostArgs {
    /// IP address or host name, exactly as the instances registered it.
    #[arg(value_parser = host_without_port)]
    ip: String,
    /// Namespaces of the instances. Can be repeated or comma-separated [default: public]
    #[arg(long, short, value_delimiter = ',')]
    #[arg(env = grammar::NAMESPACE_VARIABLE, value_parser = grammar::one_namespace)]
    namespace: Vec<String>,
    /// Cover each namespace in which the host has instances or is in maintenance.
    #[arg(long)]
    all_namespaces: bool,
    #[command(flatten)]
    plan: PlanArgs,
    #[command(flatten)]
    target: ApiArgs,
}

#[derive(Args)]
pub(super) struct DrainArgs {
    #[command(flatten)]
    host: HostArgs,
    /// Reason for the maintenance, shown to other operators.
    #[arg(long)]
    reason: String,
    /// Time until the maintenance expires, up to 30 days.
    #[arg(long = "for", default_value = "24h")]
    #[arg(value_parser = crate::duration_up_to::<MAINTENANCE_MILLIS>)]
    duration: Duration,
    /// Accept a host without instances in a namespace, for example because it is down.
    #[arg(long, conflicts_with = "all_namespaces")]
    allow_empty: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

/// Rejects `IP:PORT`. With `--allow-empty`, its maintenance would succeed and hide nothing.
fn host_without_port(text: &str) -> Result<String, &'static str> {
    if text.matches(':').count() == 1 || text.contains("]:") {
        return Err("omit the port, or drain one application with `roster instance drain`");
    }
    Ok(text.to_owned())
}

/// Runs a subcommand of `roster host`.
pub(super) async fn run(command: HostCommand) -> anyhow::Result<ExitCode> {
    match command {
        HostCommand::List { namespace, target } => list(&namespace, &target).await,
        HostCommand::Drain(args) => drain(args).await.map_err(|error| {
            let advice =
                "If the host is down, add --allow-empty, and name its namespaces with --namespace";
            with_advice(error, ErrorCode::AddressNotFound, advice)
        }),
        HostCommand::Enable { host, missing } => enable(host, missing).await,
    }
}

/// Runs `roster host list`.
async fn list(namespace: &str, target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let list = fetch_disabled(namespace, target).await?;
    if list.truncated {
        say(format_args!(
            "The list may be incomplete. Try one namespace, with --namespace."
        ));
    }
    let json = json!({"hosts": list.hosts, "truncated": list.truncated});
    target.report(&json, &format_hosts(&list.hosts))
}

/// Fetches the hosts in maintenance and the disabled instances of a namespace, or of all for `*`.
pub(super) async fn fetch_disabled(
    namespace: &str,
    target: &ApiArgs,
) -> anyhow::Result<DisabledList> {
    let params = DisabledListParams {
        namespace: namespace.into(),
        ..Default::default()
    };
    target
        .call(endpoints::LIST_DISABLED_INSTANCES, &params)
        .await
}

/// A table of hosts in maintenance.
pub(super) fn format_hosts(in_maintenance: &[HostMaintenance]) -> String {
    let mut hosts = table(&["NAMESPACE", "HOST", "IN MAINTENANCE UNTIL", "BY", "REASON"]);
    for host in in_maintenance {
        let end = moment(host.ends_at);
        hosts.add_row(row(&[
            &host.namespace,
            &host.ip,
            &end,
            &host.requested_by,
            &host.reason,
        ]));
    }
    hosts.to_string()
}

impl HostArgs {
    /// Sorts the namespaces, and drops repeated ones. Each gets one request, in which `*` stands for
    /// all, and an empty text for the default.
    fn with_distinct_namespaces(mut self) -> Self {
        if self.all_namespaces {
            self.namespace = vec!["*".to_owned()];
        } else if self.namespace.is_empty() {
            self.namespace.push(String::new());
        }
        self.namespace.sort();
        self.namespace.dedup();
        self
    }
}

/// Runs `roster host drain`, for one namespace after the other. The node does the waiting.
async fn drain(args: DrainArgs) -> anyhow::Result<ExitCode> {
    let HostArgs {
        ip,
        namespace: namespaces,
        all_namespaces: _,
        plan,
        target,
    } = args.host.with_distinct_namespaces();

    let endpoint = endpoints::DRAIN_HOST;
    let mut requests = Vec::new();
    for namespace in &namespaces {
        requests.push(endpoint.request(&HostDrainRequest {
            namespace: namespace.as_str().into(),
            ip: ip.as_str().into(),
            reason: args.reason.as_str().into(),
            duration_millis: Some(millis(args.duration)),
            timeout_millis: Some(millis(args.wait.timeout)),
            grace_millis: args.wait.grace.map(millis),
            allow_empty: args.allow_empty,
        }));
    }
    // A mistake in the last namespace must not leave the host half drained.
    let reviewed = if requests.len() > 1 {
        plan.review_all(&target, requests).await?
    } else {
        plan.review(&target, requests).await?
    };
    let Some(requests) = reviewed else {
        return Ok(ExitCode::SUCCESS);
    };

    let mut is_drained = true;
    for (namespace, request) in namespaces.iter().zip(requests) {
        let longest = args.wait.request_timeout();
        let mut result = target
            .call_encoded(RequestEffect::Change, longest, endpoint, request)
            .await?;
        is_drained &= result.drained;

        // The namespaces that follow are no reason for a warning.
        result
            .other_services
            .retain(|service| !namespaces.contains(&service.namespace.to_string()));

        let subject = printable(&match namespace.as_str() {
            "" => format!("{ip} in {DEFAULT_NAMESPACE}"),
            "*" => {
                let covered = namespaces_in_maintenance(&target, &ip).await?;
                format!("{ip} in {}", covered.join(", "))
            }
            named => format!("{ip} in {named}"),
        });
        let mut lines = Vec::new();
        if let Some(maintenance) = &result.maintenance {
            let end = moment(maintenance.ends_at);
            lines.push(format!("{subject} is in maintenance until {end}"));
        }
        if !result.services.is_empty() {
            lines.push(format!("services: {}", name_services(&result.services)));
        }
        let subject = if result.in_use_elsewhere {
            printable(&ip)
        } else {
            subject
        };
        lines.push(describe_outcome(&subject, &result));
        target.report(&result, &lines.join("\n"))?;
    }
    Ok(success_if(is_drained))
}

/// Runs `roster host enable`, for one namespace after the other.
async fn enable(args: HostArgs, missing: IgnoreNotFound) -> anyhow::Result<ExitCode> {
    let mut args = args.with_distinct_namespaces();
    if args.all_namespaces {
        args.namespace = namespaces_in_maintenance(&args.target, &args.ip).await?;
    }
    for namespace in &args.namespace {
        let result = end_maintenance(&args, namespace).await;
        missing.apply(&[ErrorCode::MaintenanceNotFound], result)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// The namespaces in which the host is in maintenance. Without any, the default one, for which the
/// node then reports that.
async fn namespaces_in_maintenance(target: &ApiArgs, ip: &str) -> anyhow::Result<Vec<String>> {
    let params = DisabledListParams {
        namespace: "*".into(),
        ip: ip.into(),
    };
    let list = target
        .call(endpoints::LIST_DISABLED_INSTANCES, &params)
        .await?;

    let namespaces = list.hosts.iter().map(|host| host.namespace.to_string());
    let mut namespaces = Vec::from_iter(namespaces);
    if namespaces.is_empty() {
        namespaces.push(String::new());
    }
    Ok(namespaces)
}

/// Ends the maintenance in one namespace, and prints which one that was.
async fn end_maintenance(args: &HostArgs, namespace: &str) -> anyhow::Result<ExitCode> {
    let HostArgs { plan, target, .. } = args;
    let params = HostParams {
        namespace: namespace.into(),
        ip: args.ip.as_str().into(),
    };
    let Some(ended) = plan.call(target, endpoints::ENABLE_HOST, &params).await? else {
        return Ok(ExitCode::SUCCESS);
    };

    let text = format!(
        "ended the maintenance of {} in {} ({})",
        ended.ip, ended.namespace, ended.reason
    );
    target.report(&ended, &printable(&text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_keeps_its_spelling_and_has_no_port() {
        for host in ["10.0.0.5", "DB.example", "::1", "[2001:db8::5]"] {
            assert_eq!(host_without_port(host), Ok(host.to_owned()));
        }
        for address in ["10.0.0.5:8080", "db.example:5432", "[2001:db8::5]:8080"] {
            assert!(host_without_port(address).is_err(), "{address}");
        }
    }
}
