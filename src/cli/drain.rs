//! The command `roster instance drain`.

use std::{process::ExitCode, time::Duration};

use clap::Args;
use roster_model::HostPort;
use roster_process::terminal::say;
use roster_schema::{DrainProgress, DrainRequest, DrainResponse, EndpointRequest, endpoints};

use crate::{
    ApiArgs, ServiceGroup,
    failover::RequestEffect,
    grammar, joined,
    plan::{PlanArgs, fetch_plan},
    row, success_if, table,
};

/// How much longer than its timeout and its grace period a drain may take: the change itself needs
/// a majority of the nodes.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(20);

#[derive(Args)]
pub(super) struct DrainArgs {
    /// Name of the service, without its group.
    service: String,
    /// Address of the instance.
    #[arg(value_name = "IP:PORT", value_parser = grammar::instance_address)]
    address: HostPort,
    /// How long to wait for the clients.
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    timeout: Duration,
    /// How long to wait after that, for calls of clients that chose the instance just before.
    #[arg(long, default_value = "200ms", value_parser = humantime::parse_duration)]
    grace: Duration,
    /// Show a drained instance again.
    #[arg(long)]
    undo: bool,
    #[command(flatten)]
    place: ServiceGroup,
    #[command(flatten)]
    plan: PlanArgs,
    #[command(flatten)]
    target: ApiArgs,
}

/// Runs `roster instance drain`. The node does the waiting. The exit code is 1 if clients may still
/// use the instance.
pub(super) async fn run(args: DrainArgs) -> anyhow::Result<ExitCode> {
    let DrainArgs {
        service,
        address,
        timeout,
        grace,
        undo,
        place,
        plan,
        target,
    } = args;

    let request = DrainRequest {
        service: place.reference(&service),
        ip: address.host.clone(),
        port: address.port,
        timeout: Some(timeout.as_secs_f64().ceil() as u64),
        grace_millis: Some(grace.as_millis() as u64),
        undo,
    };
    let endpoint = endpoints::DRAIN_INSTANCE;
    let Some(request) = plan.review_one(&target, endpoint.request(&request)).await? else {
        return Ok(ExitCode::SUCCESS);
    };
    let was_drained = if undo {
        ends_a_drain(&target, &request).await
    } else {
        None
    };
    let longest = timeout.saturating_add(grace).saturating_add(TIMEOUT_MARGIN);
    let result = target
        .call_encoded(RequestEffect::LongChange, longest, endpoint, request)
        .await?;

    let text = if result.instances == 0 {
        format!("nothing to do: {service} has no instance {address} any more")
    } else {
        describe(&format!("{address} of {service}"), &result, was_drained)
    };
    if target.json && was_drained == Some(false) {
        say(format_args!("{text}"));
    }
    target.report(&result, &text)?;
    Ok(success_if(result.drained || undo))
}

/// Whether an undo would end a drain, which its response does not tell. `None` if the node shows no
/// plan, as for a user who may not read the service.
async fn ends_a_drain(target: &ApiArgs, undo: &EndpointRequest) -> Option<bool> {
    let plan = fetch_plan(target, std::slice::from_ref(undo)).await.ok()?;
    if plan.has_refusals() || plan.steps.first()?.fingerprint.is_none() {
        return None;
    }

    let mut fields = plan.changes().flat_map(|change| &change.fields);
    Some(fields.any(|field| field.name == "drained"))
}

/// Formats the outcome of the drain of `instance`, or of its undo.
fn describe(instance: &str, result: &DrainResponse, was_drained: Option<bool>) -> String {
    // Only the response to an undo has no progress.
    let Some(progress) = &result.progress else {
        return match was_drained {
            Some(true) => format!("{instance} is in lists again"),
            Some(false) => format!("nothing to do: {instance} was not drained"),
            None => format!("{instance} is not drained now; the node does not say whether it was"),
        };
    };

    let mut lines = describe_unseen_clients(progress);
    if result.drained {
        let seconds = progress.millis as f64 / 1_000.0;
        // Other registries (origins) may list the instance too, and their clients are unknown here.
        let nobody = if progress.unseen_origins.is_empty() {
            "no client"
        } else {
            "no client of this cluster"
        };
        lines.push(format!(
            "drained {instance} in {seconds:.1} s: {nobody} uses it any more"
        ));
    } else {
        lines.push(format!(
            "{instance} is in no list any more, but some clients may still use it"
        ));
        lines.extend(describe_remaining_clients(progress));
    }
    lines.join("\n")
}

/// Lines about the clients that a drain cannot wait for.
fn describe_unseen_clients(progress: &DrainProgress) -> Vec<String> {
    let mut lines = Vec::new();
    if !progress.down_nodes.is_empty() {
        lines.push(format!(
            "these nodes are down, and their clients get new lists from other nodes: {}",
            joined(&progress.down_nodes)
        ));
    }
    if !progress.unseen_origins.is_empty() {
        lines.push(format!(
            "this cluster cannot see the subscribers of {}; they may use the instance for longer",
            joined(&progress.unseen_origins)
        ));
    }
    lines.extend(progress.warning.clone());
    lines
}

/// Lines about the nodes and the clients that have not confirmed a drain.
fn describe_remaining_clients(progress: &DrainProgress) -> Vec<String> {
    let mut lines = Vec::new();
    if !progress.silent_nodes.is_empty() {
        lines.push(format!(
            "these nodes do not say which lists their clients have: {}",
            joined(&progress.silent_nodes)
        ));
    }

    if progress.readers_millis > 0 {
        let seconds = progress.readers_millis.div_ceil(1_000);
        lines.push(format!(
            "programs that read lists over HTTP or DNS may use it for {seconds} s"
        ));
    }

    if progress
        .waiting
        .iter()
        .any(|client| client.ignores_empty_list)
    {
        lines.push(
            "it was the last instance, and some SDKs ignore an empty list by default; start \
             another instance, and drain again"
                .to_owned(),
        );
    }

    if !progress.waiting.is_empty() {
        let mut table = table(&["CLIENT", "SDK", "APPLICATION", "NODE", "REASON"]);
        for waiting in &progress.waiting {
            let reason = if waiting.ignores_empty_list {
                "ignores an empty list".to_owned()
            } else {
                format!("no ack for {} s", waiting.millis / 1_000)
            };
            table.add_row(row(&[
                &waiting.client,
                &waiting.agent,
                &waiting.app,
                &waiting.node,
                &reason,
            ]));
        }
        lines.push(table.to_string());

        let listed = progress.waiting.len() as u64;
        if progress.waiting_count > listed {
            lines.push(format!(
                "and {} more clients",
                progress.waiting_count - listed
            ));
        }
    }
    lines
}
