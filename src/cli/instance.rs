//! The command `roster instance`.

use std::{process::ExitCode, time::Duration};

use clap::{Args, Subcommand};
use hyper::Method;
use serde_json::{Map, Value, json};

use crate::{
    cli::{ApiArgs, ServiceGroup, client::call, drain, moment, printable, table},
    model::HostPort,
    runtime::terminal::print,
};

#[derive(Subcommand)]
pub(super) enum InstanceCommand {
    /// List the instances of a service, as clients see them.
    List {
        /// Name of the service, without its group.
        service: String,
        /// Show only these clusters, separated by commas.
        #[arg(long, default_value = "")]
        clusters: String,
        /// Show only healthy instances.
        #[arg(long)]
        healthy: bool,
        #[command(flatten)]
        place: ServiceGroup,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Register an instance that needs no heartbeats. It stays until it is deregistered.
    Register(Box<RegisterArgs>),
    /// Take an instance out of all lists, and wait until no client uses it any more. Then it can be stopped.
    ///
    /// The instance is shown again when it is registered again, so it can start again at once. Exit code 1 if some clients may
    /// still use it after the timeout.
    Drain {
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
    },
    /// Deregister an instance that was registered with `roster instance register`.
    Deregister {
        /// Name of the service, without its group.
        service: String,
        #[command(flatten)]
        address: InstanceArgs,
        /// The instance is persistent.
        #[arg(long)]
        persistent: bool,
        #[command(flatten)]
        place: ServiceGroup,
        #[command(flatten)]
        target: ApiArgs,
    },
}

#[derive(Args)]
pub(super) struct InstanceArgs {
    /// IP or host name of the instance.
    #[arg(long)]
    ip: String,
    /// Port of the instance.
    #[arg(long)]
    port: u16,
}

#[derive(Args)]
pub(super) struct RegisterArgs {
    /// Name of the service, without its group.
    service: String,
    #[command(flatten)]
    address: InstanceArgs,
    /// Cluster of the instance.
    #[arg(long, default_value = crate::model::DEFAULT_CLUSTER)]
    cluster: String,
    /// Weight of the instance: its share of the traffic, relative to the other instances.
    #[arg(long, default_value_t = 1.0)]
    weight: f64,
    /// A metadata entry. Repeat the option for more entries.
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    metadata: Vec<(String, String)>,
    /// Register a persistent instance: all nodes store it, and it stays until it is deregistered.
    #[arg(long)]
    persistent: bool,
    #[command(flatten)]
    place: ServiceGroup,
    #[command(flatten)]
    target: ApiArgs,
}

fn label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("write metadata as key=value")?;
    Ok((key.to_owned(), value.to_owned()))
}

pub(super) async fn run(command: InstanceCommand) -> anyhow::Result<ExitCode> {
    match command {
        InstanceCommand::List { service, clusters, healthy, place, target } => {
            list(&service, &clusters, healthy, &place, &target).await
        }
        InstanceCommand::Register(args) => register(*args).await,
        InstanceCommand::Drain { service, address, timeout, grace, undo, place, target } => {
            drain::run(&service, &address, timeout, grace, undo, &place, &target).await
        }
        InstanceCommand::Deregister { service, address, persistent, place, target } => {
            deregister(&service, &address, persistent, &place, &target).await
        }
    }
}

async fn list(
    service: &str,
    clusters: &str,
    healthy: bool,
    place: &ServiceGroup,
    target: &ApiArgs,
) -> anyhow::Result<ExitCode> {
    let query = [
        ("service", service),
        ("group", &place.group),
        ("namespace", &place.namespace),
        ("clusters", clusters),
        ("healthyOnly", if healthy { "true" } else { "false" }),
    ];
    let info = call(&target.server, Method::GET, "/instances", &query, None).await?;
    if target.json {
        print(format_args!("{info}"))?;
        return Ok(ExitCode::SUCCESS);
    }
    let hosts = info["hosts"].as_array().map(Vec::as_slice).unwrap_or_default();
    let mut heads = vec!["IP", "PORT", "CLUSTER", "WEIGHT", "HEALTHY", "METADATA"];
    let explains = hosts.iter().any(|host| host["healthReason"].is_string());
    if explains {
        heads.extend(["SINCE", "REASON"]);
    }
    let mut table = table(&heads);
    for host in hosts {
        let text = |key: &str| printable(host[key].as_str().unwrap_or_default());
        let labels = host["metadata"].as_object().into_iter().flatten();
        let labels: Vec<String> =
            labels.map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default())).collect();
        let mut row = vec![
            text("ip"),
            host["port"].to_string(),
            text("clusterName"),
            host["weight"].to_string(),
            host["healthy"].to_string(),
            printable(&labels.join(" ")),
        ];
        if explains {
            row.extend([host["healthSince"].as_u64().map(moment).unwrap_or_default(), text("healthReason")]);
        }
        table.add_row(row);
    }
    print(format_args!("{table}"))?;
    Ok(ExitCode::SUCCESS)
}

async fn register(args: RegisterArgs) -> anyhow::Result<ExitCode> {
    let metadata: Map<String, Value> = args.metadata.into_iter().map(|(key, value)| (key, value.into())).collect();
    let body = json!({
        "namespace": args.place.namespace,
        "group": args.place.group,
        "service": args.service,
        "ip": args.address.ip,
        "port": args.address.port,
        "cluster": args.cluster,
        "weight": args.weight,
        "metadata": metadata,
        "ephemeral": !args.persistent,
    });
    let answer = call(&args.target.server, Method::POST, "/instances", &[], Some(&body)).await?;
    if args.target.json {
        print(format_args!("{answer}"))?;
    } else {
        print(format_args!("registered {}:{} for {}", args.address.ip, args.address.port, args.service))?;
    }
    Ok(ExitCode::SUCCESS)
}

async fn deregister(
    service: &str,
    address: &InstanceArgs,
    persistent: bool,
    place: &ServiceGroup,
    target: &ApiArgs,
) -> anyhow::Result<ExitCode> {
    let port = address.port.to_string();
    let query = [
        ("service", service),
        ("group", &place.group),
        ("namespace", &place.namespace),
        ("ip", &address.ip),
        ("port", &port),
        ("ephemeral", if persistent { "false" } else { "true" }),
    ];
    let answer = call(&target.server, Method::DELETE, "/instances", &query, None).await?;
    let deregistered = answer["deregistered"].as_bool().unwrap_or(false);
    match (target.json, deregistered) {
        (true, _) => print(format_args!("{answer}"))?,
        (false, true) => print(format_args!("deregistered {}:{port} from {service}", address.ip))?,
        (false, false) if persistent => {
            print(format_args!("nothing to do: {service} has no persistent instance {}:{port}", address.ip))?;
        }
        (false, false) => print(format_args!(
            "nothing to do: {}:{port} was not registered for {service} with `roster instance register`; the instance of \
             a connected client stays until the client deregisters it or disconnects",
            address.ip
        ))?,
    }
    Ok(ExitCode::SUCCESS)
}
