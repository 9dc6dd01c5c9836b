//! The command `roster host`.

use std::{process::ExitCode, time::Duration};

use clap::{Args, Subcommand};
use roster_model::limits::MAINTENANCE_MILLIS;
use roster_schema::{ErrorCode, HostDrainRequest, HostParams, endpoints};

use crate::{
    ApiArgs,
    client::with_advice,
    drain::{WaitArgs, describe_outcome, name_services},
    failover::RequestEffect,
    grammar, millis, moment,
    plan::PlanArgs,
    printable, success_if,
    wrong_names::IgnoreNotFound,
};

#[derive(Subcommand)]
pub(super) enum HostCommand {
    /// Put a host into maintenance: take all its instances out of the lists, and wait until no
    /// client uses them any more.
    ///
    /// What the host registers later stays out too, also after a reboot. That ends with `roster
    /// host enable`, or by itself after the time of --for. Run the command again to extend it. Exit
    /// code 1 if some clients may still use an instance after the timeout.
    Drain(DrainArgs),
    /// End the maintenance of a host, so that its instances get calls again.
    Enable {
        #[command(flatten)]
        host: HostArgs,
        #[command(flatten)]
        missing: IgnoreNotFound,
    },
}

#[derive(Args)]
pub(super) struct HostArgs {
    /// IP address or name of the host, as its instances have it.
    #[arg(value_parser = host_without_port)]
    ip: String,
    /// Namespace of the instances. For several, repeat the option or separate them by commas.
    #[arg(long, short, default_value = roster_model::DEFAULT_NAMESPACE, value_delimiter = ',')]
    #[arg(env = grammar::NAMESPACE_VARIABLE, value_parser = grammar::one_namespace)]
    namespace: Vec<String>,
    #[command(flatten)]
    plan: PlanArgs,
    #[command(flatten)]
    target: ApiArgs,
}

#[derive(Args)]
pub(super) struct DrainArgs {
    #[command(flatten)]
    host: HostArgs,
    /// Why the host is in maintenance. Other operators see it.
    #[arg(long)]
    reason: String,
    /// When the maintenance ends by itself, 30 days at most.
    #[arg(long = "for", default_value = "24h")]
    #[arg(value_parser = crate::duration_up_to::<MAINTENANCE_MILLIS>)]
    duration: Duration,
    /// Accept a host that has no instance in a namespace, such as one that is down.
    #[arg(long)]
    allow_empty: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

/// Refuses `IP:PORT`. With `--allow-empty`, its maintenance would succeed and hide nothing.
fn host_without_port(text: &str) -> Result<String, &'static str> {
    if text.matches(':').count() == 1 || text.contains("]:") {
        return Err("leave out the port, or drain one program with `roster instance drain-all`");
    }
    Ok(text.to_owned())
}

/// Runs a subcommand of `roster host`.
pub(super) async fn run(command: HostCommand) -> anyhow::Result<ExitCode> {
    match command {
        HostCommand::Drain(args) => drain(args).await.map_err(|error| {
            let advice = "If the host is down, add --allow-empty";
            with_advice(error, ErrorCode::AddressNotFound, advice)
        }),
        HostCommand::Enable { host, missing } => enable(host, missing).await,
    }
}

impl HostArgs {
    /// Sorts the namespaces, and drops repeated ones. Each gets one request.
    fn with_distinct_namespaces(mut self) -> Self {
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

        let subject = printable(&format!("{ip} in {namespace}"));
        let mut lines = Vec::new();
        if let Some(maintenance) = &result.maintenance {
            let end = moment(maintenance.ends_at);
            lines.push(format!("{subject} is in maintenance until {end}"));
        }
        if !result.services.is_empty() {
            lines.push(format!("services: {}", name_services(&result.services)));
        }
        lines.push(describe_outcome(&subject, &result));
        target.report(&result, &lines.join("\n"))?;
    }
    Ok(success_if(is_drained))
}

/// Runs `roster host enable`, for one namespace after the other.
async fn enable(args: HostArgs, missing: IgnoreNotFound) -> anyhow::Result<ExitCode> {
    let args = args.with_distinct_namespaces();
    for namespace in &args.namespace {
        let result = end_maintenance(&args, namespace).await;
        missing.excuse(&[ErrorCode::MaintenanceNotFound], result)?;
    }
    Ok(ExitCode::SUCCESS)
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
