//! The command `roster instance drain`.

use std::{process::ExitCode, time::Duration};

use clap::Args;
use roster_model::HostPort;
use roster_schema::{DrainProgress, DrainRequest, DrainResponse};

use crate::{ApiArgs, ServiceGroup, joined, row, table};

/// How much longer than its timeout and its grace period a drain may take: the change itself needs
/// a majority of the nodes.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(20);

#[derive(Args)]
pub(super) struct DrainArgs {
    /// Name of the service, without its group.
    service: String,
    /// IP and port of the instance.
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
    let longest = timeout.saturating_add(grace).saturating_add(TIMEOUT_MARGIN);
    let result: DrainResponse = target
        .post_within(longest, "/instances/drain", &request)
        .await?;
    let text = match &result.progress {
        _ if result.instances == 0 => format!("nothing to do: {service} has no instance {address}"),
        Some(progress) => {
            describe(&format!("{address} of {service}"), progress, result.drained).join("\n")
        }
        None => format!("{address} of {service} is in lists again"),
    };
    target.report(&result, &text)?;
    Ok(if result.drained || undo {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// The outcome of the drain of `instance`, as lines. If it is incomplete, they name the clients and
/// nodes that have not confirmed it.
fn describe(instance: &str, progress: &DrainProgress, is_drained: bool) -> Vec<String> {
    let DrainProgress {
        millis,
        waiting,
        waiting_count,
        readers_millis,
        silent_nodes,
        down_nodes,
        unseen_origins,
        warning,
    } = progress;
    let mut lines = Vec::new();
    if !down_nodes.is_empty() {
        lines.push(format!(
            "these nodes are down, and their clients get new lists from other nodes: {}",
            joined(down_nodes)
        ));
    }
    let mut here = "";
    if !unseen_origins.is_empty() {
        let unseen = joined(unseen_origins);
        lines.push(format!(
            "this cluster cannot see the subscribers of {unseen}; they may use the instance for \
             longer"
        ));
        here = " of this cluster";
    }
    lines.extend(warning.clone());
    if is_drained {
        let seconds = *millis as f64 / 1_000.0;
        lines.push(format!(
            "drained {instance} in {seconds:.1} s: no client{here} uses it any more"
        ));
        return lines;
    }
    lines.push(format!(
        "{instance} is in no list any more, but some clients may still use it"
    ));
    if !silent_nodes.is_empty() {
        lines.push(format!(
            "these nodes do not say which lists their clients have: {}",
            joined(silent_nodes)
        ));
    }
    if let seconds @ 1.. = readers_millis.div_ceil(1_000) {
        lines.push(format!(
            "programs that read lists over HTTP or DNS may use it for {seconds} s"
        ));
    }
    if !waiting.is_empty() {
        let mut table = table(&["CLIENT", "SDK", "APPLICATION", "NODE", "NO ACK FOR"]);
        for one in waiting {
            table.add_row(row(&[
                &one.client,
                &one.agent,
                &one.app,
                &one.node,
                &format!("{} s", one.millis / 1_000),
            ]));
        }
        lines.push(table.to_string());
        if let more @ 1.. = waiting_count.saturating_sub(waiting.len() as u64) {
            lines.push(format!("and {more} more clients"));
        }
    }
    lines
}
