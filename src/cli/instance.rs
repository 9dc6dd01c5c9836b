//! The command `roster instance`.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use roster_model::{HostPort, numeric_order};
use roster_schema::{
    DeregistrationResponse, InstanceList, ListedHost, OverridableValues, OverrideRequest,
    OverrideResponse, RegistrationRequest, RegistrationResponse,
};

use crate::{ApiArgs, ServiceGroup, address, drain, moment, row, service, table};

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
    /// Take an instance out of all lists, and wait until no client uses it any more. Then it can be
    /// stopped.
    ///
    /// The instance is shown again when it is registered again, so it can start again at once. Exit
    /// code 1 if some clients may still use it after the timeout.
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
    /// Register a persistent instance: a majority of the voters must store it, and it is probed by
    /// TCP.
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
            change(
                instance,
                OverrideRequest {
                    weight: Some(weight),
                    ..Default::default()
                },
            )
            .await
        }
        InstanceCommand::Enable(instance) => {
            change(
                instance,
                OverrideRequest {
                    enabled: Some(true),
                    ..Default::default()
                },
            )
            .await
        }
        InstanceCommand::Disable(instance) => {
            change(
                instance,
                OverrideRequest {
                    enabled: Some(false),
                    ..Default::default()
                },
            )
            .await
        }
        InstanceCommand::Reset(instance) => {
            change(
                instance,
                OverrideRequest {
                    undo: true,
                    ..Default::default()
                },
            )
            .await
        }
        InstanceCommand::Register(args) => register(*args).await,
        InstanceCommand::Drain(args) => drain::run(args).await,
        InstanceCommand::Deregister(args) => deregister(args).await,
    }
}

/// Prints the instances of a service: unhealthy instances first, and then by address.
async fn list(
    ListArgs {
        service,
        clusters,
        healthy,
        place,
        target,
    }: ListArgs,
) -> anyhow::Result<ExitCode> {
    let query = place.query(
        &service,
        &[
            ("clusters", &clusters),
            ("healthyOnly", if healthy { "true" } else { "false" }),
        ],
    );
    let list: InstanceList = target.get("/instances", &query).await?;
    let mut hosts: Vec<&ListedHost> = list.hosts.iter().collect();
    hosts.sort_by_cached_key(|ListedHost { host, .. }| {
        (host.healthy, numeric_order(&host.ip, host.port))
    });
    let mut heads = vec!["IP", "PORT", "CLUSTER", "WEIGHT", "HEALTHY", "METADATA"];
    let explains = hosts.iter().any(|listed| listed.health_reason.is_some());
    if explains {
        heads.extend(["SINCE", "REASON"]);
    }
    let mut table = table(&heads);
    for ListedHost {
        host,
        health_reason,
        health_since,
    } in hosts
    {
        let labels: Vec<String> = host
            .metadata
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        let weight = format!("{:?}", host.weight);
        let mut cells = row(&[
            &host.ip,
            &host.port,
            &host.cluster_name,
            &weight,
            &host.healthy,
            &labels.join(" "),
        ]);
        if explains {
            cells.extend(row(&[
                &health_since.map(moment).unwrap_or_default(),
                &health_reason.as_deref().unwrap_or_default(),
            ]));
        }
        table.add_row(cells);
    }
    target.report(&list, &table.to_string())
}

/// Prints the unhealthy instances of all services in a namespace, or in all namespaces for `*`.
async fn unhealthy(namespace: &str, target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let (found, _) = service::find(
        &[("namespace", namespace), ("unhealthy", "true")],
        usize::MAX,
        target,
    )
    .await?;
    let mut table = table(&["NAMESPACE", "GROUP", "SERVICE", "ADDRESS", "CLUSTER"]);
    for hit in &found {
        let names = row(&[
            &hit.service.namespace,
            &hit.service.group,
            &hit.service.name,
        ]);
        for one in &hit.unhealthy {
            table.add_row(
                [
                    names.clone(),
                    row(&[&address(&one.ip, one.port), &one.cluster]),
                ]
                .concat(),
            );
        }
        if let more @ 1.. = hit
            .instances
            .saturating_sub(hit.healthy + hit.unhealthy.len())
        {
            table.add_row([names, vec![format!("and {more} more")]].concat());
        }
    }
    target.report(&found, &table.to_string())
}

/// Sends an operator's override for an instance, and prints the affected values before and after.
/// `values` has what to set, and `args` names the instance.
async fn change(args: OverrideArgs, values: OverrideRequest) -> anyhow::Result<ExitCode> {
    let OverrideArgs {
        service,
        address,
        cluster,
        place,
        target,
    } = args;
    let ip = address.host.clone();
    let request = OverrideRequest {
        service: place.reference(&service),
        ip,
        port: address.port,
        cluster: cluster.into(),
        ..values
    };
    let answer: OverrideResponse = target.post("/instances/override", &request).await?;
    let describe = |name: &str, value: fn(&OverridableValues) -> String| {
        let after = answer
            .after
            .as_ref()
            .map_or_else(|| "gone with the instance".to_owned(), value);
        format!("{name} was {}, and is {after}", value(&answer.before))
    };
    let mut changes = Vec::new();
    if request.weight.is_some() || request.undo {
        changes.push(describe("weight", |values| format!("{:?}", values.weight)));
    }
    if request.enabled.is_some() || request.undo {
        changes.push(describe("enabled", |values| values.enabled.to_string()));
    }
    target.report(
        &answer,
        &format!("{address} of {service}: {}", changes.join("; ")),
    )
}

/// Registers an instance that needs no heartbeats, through the native API.
async fn register(args: RegisterArgs) -> anyhow::Result<ExitCode> {
    let RegisterArgs {
        service,
        address: InstanceArgs { ip, port },
        cluster,
        weight,
        metadata,
        persistent,
        place,
        target,
    } = args;
    // JSON has no such numbers, so they would arrive as the default weight.
    anyhow::ensure!(weight.is_finite(), "the weight must be a number");
    let request = RegistrationRequest {
        service: place.reference(&service),
        ip: (&ip).into(),
        port,
        cluster: cluster.into(),
        weight: Some(weight),
        ephemeral: Some(!persistent),
        metadata: metadata
            .into_iter()
            .map(|(key, value)| (key.into(), value.into()))
            .collect(),
        ..RegistrationRequest::default()
    };
    let answer: RegistrationResponse = target.post("/instances", &request).await?;
    target.report(&answer, &format!("registered {ip}:{port} for {service}"))
}

/// Deregisters a persistent or manually registered instance. If there is none, says so and still
/// succeeds.
async fn deregister(
    DeregisterArgs {
        service,
        address,
        persistent,
        place,
        target,
    }: DeregisterArgs,
) -> anyhow::Result<ExitCode> {
    let port = address.port.to_string();
    let ephemeral = if persistent { "false" } else { "true" };
    let query = place.query(
        &service,
        &[
            ("ip", &address.ip),
            ("port", &port),
            ("ephemeral", ephemeral),
        ],
    );
    let answer: DeregistrationResponse = target.delete("/instances", &query).await?;
    let address = format!("{}:{port}", address.ip);
    let done = if answer.deregistered {
        format!("deregistered {address} from {service}")
    } else if persistent {
        format!("nothing to do: {service} has no persistent instance {address}")
    } else {
        format!(
            "nothing to do: {address} was not registered for {service} with `roster instance \
             register`; the instance of a connected client stays until the client deregisters it \
             or disconnects"
        )
    };
    target.report(&answer, &done)
}
