//! The command `roster instance drain`.

use std::{process::ExitCode, time::Duration};

use clap::Args;
use reqwest::Method;
use roster_model::HostPort;
use roster_process::terminal::print;
use serde_json::{Value, json};

use crate::{ApiArgs, ServiceGroup, items, table, text, texts};

/// How much longer than its timeout and its grace period a drain may take: the change itself needs a majority of the
/// nodes.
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

/// Runs `roster instance drain`. The node does the waiting. The exit code is 1 if clients may still use the instance.
pub(super) async fn run(args: DrainArgs) -> anyhow::Result<ExitCode> {
    let DrainArgs { service, address, timeout, grace, undo, place, target } = args;
    let body = json!({
        "namespace": place.namespace,
        "group": place.group,
        "service": service,
        "ip": address.host,
        "port": address.port,
        "timeout": timeout.as_secs_f64().ceil() as u64,
        "graceMillis": grace.as_millis() as u64,
        "undo": undo,
    });
    let path = "/instances/drain";
    let longest = timeout.saturating_add(grace).saturating_add(TIMEOUT_MARGIN);
    let result = target.call(longest, Method::POST, path, &[], Some(&body)).await?;
    let is_drained = result["drained"] == true;
    if target.json {
        print(format_args!("{result}"))?;
    } else if result["instances"] == 0 {
        print(format_args!("nothing to do: {service} has no instance {address}"))?;
    } else if undo {
        print(format_args!("{address} of {service} is in lists again"))?;
    } else {
        report(&service, &address, &result, is_drained)?;
    }
    Ok(if is_drained || undo { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Prints the outcome of a drain. If it is incomplete, names the clients and nodes that have not confirmed it.
fn report(service: &str, address: &HostPort, result: &Value, is_drained: bool) -> anyhow::Result<()> {
    let silent = texts(&result["silentNodes"]);
    let down = texts(&result["downNodes"]);
    if !down.is_empty() {
        print(format_args!("these nodes are down, and their clients get new lists from other nodes: {down}"))?;
    }
    let unseen = texts(&result["unseenOrigins"]);
    let mut here = "";
    if !unseen.is_empty() {
        print(format_args!(
            "this cluster cannot see the subscribers of {unseen}; they may use the instance for longer"
        ))?;
        here = " of this cluster";
    }
    if let Some(warning) = result["warning"].as_str() {
        print(format_args!("{warning}"))?;
    }
    let seconds = result["millis"].as_u64().unwrap_or_default() as f64 / 1_000.0;
    if is_drained {
        print(format_args!("drained {address} of {service} in {seconds:.1} s: no client{here} uses it any more"))?;
        return Ok(());
    }
    print(format_args!("{address} of {service} is in no list any more, but some clients may still use it"))?;
    if !silent.is_empty() {
        print(format_args!("these nodes do not say which lists their clients have: {silent}"))?;
    }
    let readers = result["readersMillis"].as_u64().unwrap_or_default().div_ceil(1_000);
    if readers > 0 {
        print(format_args!("programs that read lists over HTTP or DNS may use it for {readers} s"))?;
    }
    let waiting = items(&result["waiting"]);
    if waiting.is_empty() {
        return Ok(());
    }
    let mut table = table(&["CLIENT", "SDK", "APPLICATION", "NODE", "NO ACK FOR"]);
    for one in waiting {
        let late = one["millis"].as_u64().unwrap_or_default() / 1_000;
        table.add_row([
            text(one, "client"),
            text(one, "agent"),
            text(one, "app"),
            text(one, "node"),
            format!("{late} s"),
        ]);
    }
    print(format_args!("{table}"))?;
    let more = result["waitingCount"].as_u64().unwrap_or_default().saturating_sub(waiting.len() as u64);
    if more > 0 {
        print(format_args!("and {more} more clients"))?;
    }
    Ok(())
}
