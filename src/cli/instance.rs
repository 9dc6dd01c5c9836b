//! The command `roster instance`.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use roster_model::{HostPort, numeric_order};
use serde_json::{Map, Value, json};

use crate::{ApiArgs, ServiceGroup, address, drain, items, moment, printable, service, table, text};

#[derive(Subcommand)]
pub(super) enum InstanceCommand {
    /// List the instances of a service, as clients see them.
    List(ListArgs),
    /// List the unhealthy instances of all services.
    Unhealthy {
        /// Namespace of the services [default: all of them]
        #[arg(long, default_value = "*", hide_default_value = true)]
        namespace: String,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Set the weight of an instance. It replaces the weight that its client publishes.
    Weight {
        #[command(flatten)]
        instance: OverrideArgs,
        /// Its share of the traffic, relative to the other instances. 0 to 10000.
        weight: f64,
    },
    /// Put a disabled or drained instance back into the lists.
    Enable(OverrideArgs),
    /// Take an instance out of all lists until it is enabled. It stays out if its process restarts.
    Disable(OverrideArgs),
    /// Take back `weight`, `enable` and `disable`. What the client publishes counts again.
    Reset(OverrideArgs),
    /// Register an instance that needs no heartbeats. It stays until it is deregistered.
    Register(Box<RegisterArgs>),
    /// Take an instance out of all lists, and wait until no client uses it any more. Then it can be stopped.
    ///
    /// The instance is shown again when it is registered again, so it can start again at once. Exit code 1 if some clients may
    /// still use it after the timeout.
    Drain(drain::DrainArgs),
    /// Deregister an instance that was registered with `roster instance register`.
    Deregister(DeregisterArgs),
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
pub(super) struct OverrideArgs {
    /// Name of the service, without its group.
    service: String,
    /// IP and port of the instance.
    address: HostPort,
    /// Cluster of the instance, if several have this address.
    #[arg(long, default_value = "", hide_default_value = true)]
    cluster: String,
    #[command(flatten)]
    place: ServiceGroup,
    #[command(flatten)]
    target: ApiArgs,
}

#[derive(Args)]
pub(super) struct RegisterArgs {
    /// Name of the service, without its group.
    service: String,
    #[command(flatten)]
    address: InstanceArgs,
    /// Cluster of the instance.
    #[arg(long, default_value = roster_model::DEFAULT_CLUSTER)]
    cluster: String,
    /// Weight of the instance: its share of the traffic, relative to the other instances.
    #[arg(long, default_value_t = 1.0)]
    weight: f64,
    /// A metadata entry. Repeat the option for more entries.
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    metadata: Vec<(String, String)>,
    /// Register a persistent instance: a majority of the voters must store it, and it is probed by TCP.
    #[arg(long)]
    persistent: bool,
    #[command(flatten)]
    place: ServiceGroup,
    #[command(flatten)]
    target: ApiArgs,
}

#[derive(Args)]
pub(super) struct ListArgs {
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
}

#[derive(Args)]
pub(super) struct DeregisterArgs {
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
}

/// Parses the `key=value` of `--metadata`.
fn label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("write metadata as key=value")?;
    Ok((key.to_owned(), value.to_owned()))
}

/// Runs a subcommand of `roster instance`.
pub(super) async fn run(command: InstanceCommand) -> anyhow::Result<ExitCode> {
    match command {
        InstanceCommand::List(args) => list(args).await,
        InstanceCommand::Unhealthy { namespace, target } => unhealthy(&namespace, &target).await,
        InstanceCommand::Weight { instance, weight } => {
            anyhow::ensure!(weight.is_finite(), "the weight must be a number");
            change(instance, "weight", weight.into()).await
        }
        InstanceCommand::Enable(instance) => change(instance, "enabled", true.into()).await,
        InstanceCommand::Disable(instance) => change(instance, "enabled", false.into()).await,
        InstanceCommand::Reset(instance) => change(instance, "undo", true.into()).await,
        InstanceCommand::Register(args) => register(*args).await,
        InstanceCommand::Drain(args) => drain::run(args).await,
        InstanceCommand::Deregister(args) => deregister(args).await,
    }
}

/// Prints the instances of a service: unhealthy instances first, and then by address.
async fn list(ListArgs { service, clusters, healthy, place, target }: ListArgs) -> anyhow::Result<ExitCode> {
    let query = [
        ("service", service.as_str()),
        ("group", &place.group),
        ("namespace", &place.namespace),
        ("clusters", &clusters),
        ("healthyOnly", if healthy { "true" } else { "false" }),
    ];
    let info = target.get("/instances", &query).await?;
    let mut hosts = items(&info["hosts"]).to_vec();
    let port = |host: &Value| host["port"].as_u64().unwrap_or_default() as u16;
    hosts.sort_by_cached_key(|host| (host["healthy"] == true, numeric_order(&text(host, "ip"), port(host))));
    let mut heads = vec!["IP", "PORT", "CLUSTER", "WEIGHT", "HEALTHY", "METADATA"];
    let explains = hosts.iter().any(|host| host["healthReason"].is_string());
    if explains {
        heads.extend(["SINCE", "REASON"]);
    }
    let mut table = table(&heads);
    for host in &hosts {
        let labels = host["metadata"].as_object().into_iter().flatten();
        let labels: Vec<String> =
            labels.map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default())).collect();
        let mut row = vec![
            text(host, "ip"),
            host["port"].to_string(),
            text(host, "clusterName"),
            host["weight"].to_string(),
            host["healthy"].to_string(),
            printable(&labels.join(" ")),
        ];
        if explains {
            row.extend([host["healthSince"].as_u64().map(moment).unwrap_or_default(), text(host, "healthReason")]);
        }
        table.add_row(row);
    }
    target.report(&info, &table.to_string())
}

/// Prints the unhealthy instances of all services in a namespace, or in all namespaces for `*`.
async fn unhealthy(namespace: &str, target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let (found, _) = service::find(&[("namespace", namespace), ("unhealthy", "true")], usize::MAX, target).await?;
    let mut table = table(&["NAMESPACE", "GROUP", "SERVICE", "ADDRESS", "CLUSTER"]);
    for service in &found {
        let names = ["namespace", "group", "name"].map(|name| text(service, name));
        let named = items(&service["unhealthy"]);
        for one in named {
            table.add_row([&names[..], &[address(&text(one, "ip"), &one["port"]), text(one, "cluster")]].concat());
        }
        let [all, healthy] = ["instances", "healthy"].map(|name| service[name].as_u64().unwrap_or_default());
        if let more @ 1.. = all.saturating_sub(healthy + named.len() as u64) {
            table.add_row([&names[..], &[format!("and {more} more")]].concat());
        }
    }
    target.report(&found.into(), &table.to_string())
}

/// Sends an operator's override for an instance, and prints the values before and after. `name` is the field of the
/// request: `weight`, `enabled`, or `undo` to remove both overrides.
async fn change(args: OverrideArgs, name: &str, value: Value) -> anyhow::Result<ExitCode> {
    let OverrideArgs { service, address, cluster, place, target } = args;
    let body = json!({
        "namespace": place.namespace, "group": place.group, "service": service,
        "ip": address.host, "port": address.port, "cluster": cluster, name: value,
    });
    let answer = target.post("/instances/override", &body).await?;
    let shown = ["weight", "enabled"].into_iter().filter(|one| [*one, "undo"].contains(&name));
    let shown = shown.map(|name| format!("{name} was {}, and is {}", answer["before"][name], answer["after"][name]));
    target.report(&answer, &format!("{address} of {service}: {}", shown.collect::<Vec<_>>().join("; ")))
}

/// Registers an instance that needs no heartbeats, through the native API.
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
    let answer = args.target.post("/instances", &body).await?;
    args.target.report(&answer, &format!("registered {}:{} for {}", args.address.ip, args.address.port, args.service))
}

/// Deregisters a persistent or manually registered instance. If there is none, says so and still succeeds.
async fn deregister(
    DeregisterArgs { service, address, persistent, place, target }: DeregisterArgs,
) -> anyhow::Result<ExitCode> {
    let port = address.port.to_string();
    let query = [
        ("service", service.as_str()),
        ("group", &place.group),
        ("namespace", &place.namespace),
        ("ip", &address.ip),
        ("port", &port),
        ("ephemeral", if persistent { "false" } else { "true" }),
    ];
    let answer = target.delete("/instances", &query).await?;
    let address = format!("{}:{port}", address.ip);
    let done = if answer["deregistered"] == true {
        format!("deregistered {address} from {service}")
    } else if persistent {
        format!("nothing to do: {service} has no persistent instance {address}")
    } else {
        format!(
            "nothing to do: {address} was not registered for {service} with `roster instance register`; the instance of \
             a connected client stays until the client deregisters it or disconnects"
        )
    };
    target.report(&answer, &done)
}
