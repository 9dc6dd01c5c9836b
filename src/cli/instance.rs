//! The command `roster instance`.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use roster_model::{ClusterFilter, HostPort, numeric_order};
use roster_process::terminal::say;
use roster_schema::{
    DeregistrationParams, ErrorCode, InstanceDetail, InstanceList, InstanceListParams,
    InstancePageParams, OverridableValues, OverrideRequest, OverrideResponse, RegistrationRequest,
    ServiceInstance, ServiceName, ServiceReference, ServiceSearchParams, endpoints,
};
use serde::Serialize;

use crate::{
    ApiArgs, ServiceGroup, address,
    client::with_advice,
    drain,
    failure::CommandError,
    grammar, host, moment,
    plan::PlanArgs,
    row, service, table, watch,
    wrong_names::{AllowSimilar, IgnoreNotFound},
};

#[derive(Subcommand)]
pub(super) enum InstanceCommand {
    /// List a service's instances.
    ///
    /// If clients do not receive an instance, the STATE column shows why.
    List(ListArgs),
    /// List disabled and drained instances, and hosts in maintenance.
    Disabled {
        /// Namespace of the services [default: all namespaces]
        #[arg(long, short, default_value = "*", hide_default_value = true)]
        #[arg(value_parser = grammar::namespace_or_all)]
        namespace: String,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// List the unhealthy instances of all services.
    Unhealthy {
        /// Namespace of the services [default: all namespaces]
        #[arg(long, short, default_value = "*", hide_default_value = true)]
        #[arg(value_parser = grammar::namespace_or_all)]
        namespace: String,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Override an instance's weight.
    ///
    /// Dubbo and Spring Cloud's default load balancer ignore weights.
    SetWeight {
        #[command(flatten)]
        instance: OverrideArgs,
        /// Relative share of traffic, from 0 to 10000.
        weight: f64,
    },
    /// Return a disabled or drained instance to service discovery.
    Enable(OverrideArgs),
    /// Remove an instance from service discovery.
    ///
    /// This lasts until you enable the instance or its client deregisters it, so it ends with a
    /// graceful restart (unless an HTTP client restarts within 5 s). To keep instances out across
    /// restarts, use `roster host drain`.
    Disable(OverrideArgs),
    /// Remove the overrides of `set-weight`, `enable` and `disable`.
    Reset(OverrideArgs),
    /// Register an instance manually.
    ///
    /// It needs no heartbeats, and stays until you deregister it.
    Register {
        #[command(flatten)]
        args: Box<RegisterArgs>,
        #[command(flatten)]
        similar: AllowSimilar,
    },
    /// Remove an instance from traffic, and wait until it is safe to stop.
    ///
    /// Without SERVICE, this drains every service at the address. Use that form before you stop an
    /// application: a Dubbo provider, for example, has one service per interface. It requires write
    /// permission for each service.
    ///
    /// The drain ends when the instance registers again. The exit code is 1 if some subscribers may
    /// still send traffic after the timeout. An instance that left in the last ten minutes counts
    /// as drained.
    Drain(drain::DrainArgs),
    /// Deregister a manually registered instance.
    Deregister {
        #[command(flatten)]
        args: DeregisterArgs,
        #[command(flatten)]
        missing: IgnoreNotFound,
    },
}

#[derive(Args)]
pub(super) struct OverrideArgs {
    /// Name of the service, without its group.
    service: String,
    /// Address of the instance.
    #[arg(value_name = "IP:PORT", value_parser = grammar::instance_address)]
    address: HostPort,
    /// Cluster of the instance, if several have this address.
    #[arg(long, default_value = "", hide_default_value = true)]
    cluster: String,
    #[command(flatten)]
    place: ServiceGroup,
    #[command(flatten)]
    plan: PlanArgs,
    #[command(flatten)]
    target: ApiArgs,
}

#[derive(Args)]
pub(super) struct RegisterArgs {
    /// Name of the service, without its group.
    service: String,
    /// Address of the instance.
    #[arg(value_name = "IP:PORT", value_parser = grammar::instance_address)]
    address: HostPort,
    /// Cluster of the instance.
    #[arg(long, default_value = roster_model::DEFAULT_CLUSTER)]
    cluster: String,
    /// Relative share of traffic. Dubbo and Spring Cloud's default load balancer ignore it.
    #[arg(long, default_value_t = 1.0)]
    weight: f64,
    /// Metadata entry. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    metadata: Vec<(String, String)>,
    /// Register a persistent instance, which is stored through Raft and health-checked over TCP.
    #[arg(long)]
    persistent: bool,
    #[command(flatten)]
    place: ServiceGroup,
    #[command(flatten)]
    plan: PlanArgs,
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
    /// Show only healthy, enabled instances.
    #[arg(long)]
    healthy: bool,
    /// Keep running and print each change. With --json, print the whole list on one line per
    /// change.
    #[arg(long, short)]
    watch: bool,
    #[command(flatten)]
    place: ServiceGroup,
    #[command(flatten)]
    target: ApiArgs,
}

#[derive(Args)]
pub(super) struct DeregisterArgs {
    /// Name of the service, without its group.
    service: String,
    /// Address of the instance.
    #[arg(value_name = "IP:PORT", value_parser = grammar::instance_address)]
    address: HostPort,
    /// The instance is persistent.
    #[arg(long)]
    persistent: bool,
    #[command(flatten)]
    place: ServiceGroup,
    #[command(flatten)]
    plan: PlanArgs,
    #[command(flatten)]
    target: ApiArgs,
}

/// What an operator sets for an instance.
enum OverrideChange {
    Weight(f64),
    Enabled(bool),
    /// Removes the overrides of both values.
    Reset,
}

/// Parses the `key=value` of `--metadata`.
fn label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text
        .split_once('=')
        .filter(|(key, _)| !key.is_empty())
        .ok_or("write metadata as key=value")?;

    // A table shows `a=1,b=2` almost like two entries. Values such as `x,y` and `cn=a,ou=b` pass.
    if let Some((first, rest)) = value.split_once(',')
        && !first.contains(['=', '{', '['])
        && rest.split(',').all(|part| part.contains('='))
    {
        return Err("repeat --metadata for each entry".to_owned());
    }
    Ok((key.to_owned(), value.to_owned()))
}

/// Runs a subcommand of `roster instance`.
pub(super) async fn run(command: InstanceCommand) -> anyhow::Result<ExitCode> {
    match command {
        InstanceCommand::List(args) => list(args).await,
        InstanceCommand::Disabled { namespace, target } => list_disabled(&namespace, &target).await,
        InstanceCommand::Unhealthy { namespace, target } => {
            list_unhealthy(&namespace, &target).await
        }
        InstanceCommand::SetWeight { instance, weight } => {
            anyhow::ensure!(weight.is_finite(), "the weight must be a number");
            override_instance(instance, OverrideChange::Weight(weight)).await
        }
        InstanceCommand::Enable(instance) => {
            override_instance(instance, OverrideChange::Enabled(true)).await
        }
        InstanceCommand::Disable(instance) => {
            override_instance(instance, OverrideChange::Enabled(false)).await
        }
        InstanceCommand::Reset(instance) => {
            override_instance(instance, OverrideChange::Reset).await
        }
        InstanceCommand::Register { args, similar } => similar.around(register(*args)).await,
        InstanceCommand::Drain(args) => drain::run(args).await,
        InstanceCommand::Deregister { args, missing } => missing.apply(
            &[
                ErrorCode::ServiceNotFound,
                ErrorCode::InstanceNotFound,
                ErrorCode::InstanceElsewhere,
            ],
            deregister(args).await,
        ),
    }
}

/// The output of `roster instance list --json`.
#[derive(Serialize)]
struct ListOutput {
    #[serde(flatten)]
    list: InstanceList,
    /// The instances that clients do not get.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    disabled: Vec<InstanceDetail>,
}

/// Prints the instances of a service: unhealthy instances first, then by address, and at the end
/// those that clients do not get.
async fn list(args: ListArgs) -> anyhow::Result<ExitCode> {
    let params = InstanceListParams {
        service: args.place.reference(&args.service),
        clusters: args.clusters.as_str().into(),
        healthy_only: args.healthy.into(),
        ..Default::default()
    };
    let list = args.target.call(endpoints::LIST_INSTANCES, &params).await?;
    if args.watch {
        return watch::run(&args.target, &params, list).await;
    }

    let mut disabled = Vec::new();
    if !args.healthy {
        let clusters = ClusterFilter::parse(&args.clusters);
        disabled = read_disabled(params.service, &args.target).await?;
        disabled.retain(|detail| clusters.matches(&detail.instance.cluster));
    }

    let mut rows = Vec::from_iter(list.instances.iter().map(|instance| (instance, ENABLED)));
    rows.sort_by_cached_key(|(instance, _)| {
        (instance.healthy, numeric_order(&instance.ip, instance.port))
    });
    for detail in &disabled {
        let state = disabled_state(detail.in_maintenance, detail.drained);
        rows.push((&detail.instance, state));
    }

    let text = format_instances(&rows);
    args.target.report(&ListOutput { list, disabled }, &text)
}

/// The instances of a service that are missing in the list that clients get. Says so if there are
/// more than one page has.
async fn read_disabled(
    service: ServiceReference,
    target: &ApiArgs,
) -> anyhow::Result<Vec<InstanceDetail>> {
    let mut params = InstancePageParams {
        service,
        limit: 1.into(),
        ..Default::default()
    };
    // A service that has only subscribers has no page.
    let count = match target.call(endpoints::LIST_ALL_INSTANCES, &params).await {
        Ok(page) => page.totals.instance_count - page.totals.enabled_count,
        Err(_) => 0,
    };
    if count == 0 {
        return Ok(Vec::new());
    }

    // In this order, the disabled instances come first.
    params.sort = "state".into();
    params.limit = count.into();
    let mut page = target.call(endpoints::LIST_ALL_INSTANCES, &params).await?;
    let listed = page.instances.len();
    if listed < count && page.next.is_some() {
        say(format_args!(
            "Only {listed} of {count} disabled instances are listed."
        ));
    }
    page.instances.retain(|detail| !detail.instance.enabled);
    Ok(page.instances)
}

/// The state of an instance that clients get.
const ENABLED: &str = "enabled";

/// Why clients do not get an instance. Of several reasons it names only one.
fn disabled_state(in_maintenance: bool, drained: bool) -> &'static str {
    if in_maintenance {
        "maintenance"
    } else if drained {
        "drained"
    } else {
        "disabled"
    }
}

/// Prints the hosts in maintenance and the instances that clients do not get, of a namespace or of
/// all for `*`.
async fn list_disabled(namespace: &str, target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let list = host::fetch_disabled(namespace, target).await?;

    let mut instances = table(&[
        "NAMESPACE",
        "GROUP",
        "SERVICE",
        "ADDRESS",
        "CLUSTER",
        "STATE",
    ]);
    for instance in &list.instances {
        instances.add_row(row(&[
            &instance.namespace,
            &instance.group,
            &instance.service,
            &address(&instance.ip, instance.port),
            &instance.cluster,
            &disabled_state(instance.in_maintenance, instance.drained),
        ]));
    }

    if list.truncated {
        say(format_args!(
            "Only the first ones are listed. Try one namespace, with --namespace."
        ));
    }
    if list.hosts.is_empty() {
        return target.report(&list, &instances.to_string());
    }
    let hosts = host::format_hosts(&list.hosts);
    target.report(&list, &format!("{hosts}\n\n{instances}"))
}

/// The columns of each table of instances. The first two identify an instance.
pub(super) const INSTANCE_COLUMNS: [&str; 5] =
    ["ADDRESS", "CLUSTER", "WEIGHT", "HEALTHY", "METADATA"];

/// The cells of an instance for [`INSTANCE_COLUMNS`].
pub(super) fn instance_cells(instance: &ServiceInstance) -> Vec<String> {
    let labels: Vec<String> = instance
        .metadata
        .iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    // The debug format keeps the decimal point: `1.0` instead of `1`.
    let weight = format!("{:?}", instance.weight);
    let health = if instance.not_checked {
        "not checked".to_owned()
    } else {
        instance.healthy.to_string()
    };

    row(&[
        &address(&instance.ip, instance.port),
        &instance.cluster,
        &weight,
        &health,
        &labels.join(" "),
    ])
}

/// A table of instances, each with its state. It has the states if any instance is not enabled, and
/// the results of health checks if any has one.
fn format_instances(rows: &[(&ServiceInstance, &str)]) -> String {
    // The state comes before the metadata, which may be very long.
    let state_column = INSTANCE_COLUMNS.len() - 1;

    let mut heads = INSTANCE_COLUMNS.to_vec();
    let has_states = rows.iter().any(|(_, state)| *state != ENABLED);
    if has_states {
        heads.insert(state_column, "STATE");
    }
    let has_checks = rows
        .iter()
        .any(|(instance, _)| instance.health_message.is_some());
    if has_checks {
        heads.extend(["SINCE", "REASON"]);
    }

    let mut table = table(&heads);
    for (instance, state) in rows {
        let mut cells = instance_cells(instance);
        if has_states {
            cells.insert(state_column, (*state).to_owned());
        }
        if has_checks {
            let since = instance.health_changed_at.map(moment).unwrap_or_default();
            let reason = instance.health_message.as_deref().unwrap_or_default();
            cells.extend(row(&[&since, &reason]));
        }
        table.add_row(cells);
    }
    table.to_string()
}

/// Prints the unhealthy instances of all services in a namespace, or in all namespaces for `*`.
async fn list_unhealthy(namespace: &str, target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let params = ServiceSearchParams {
        namespace: namespace.into(),
        unhealthy: true.into(),
        ..Default::default()
    };
    let found = service::find(params, usize::MAX, target).await?;

    let mut table = table(&["NAMESPACE", "GROUP", "SERVICE", "ADDRESS", "CLUSTER"]);
    for hit in &found.services {
        let ServiceName {
            namespace,
            group,
            name,
        } = &hit.service;
        for instance in &hit.unhealthy_instances {
            let address = address(&instance.ip, instance.port);
            table.add_row(row(&[namespace, group, name, &address, &instance.cluster]));
        }

        // The node names only the first unhealthy instances of a service.
        let unnamed = hit
            .instance_count
            .saturating_sub(hit.healthy_count + hit.unhealthy_instances.len());
        if unnamed > 0 {
            table.add_row(row(&[
                namespace,
                group,
                name,
                &format!("and {unnamed} more"),
            ]));
        }
    }
    target.report(&found, &table.to_string())
}

/// Sends an operator's override for an instance, and prints the affected values before and after.
async fn override_instance(args: OverrideArgs, change: OverrideChange) -> anyhow::Result<ExitCode> {
    let mut request = OverrideRequest {
        service: args.place.reference(&args.service),
        ip: args.address.host.clone(),
        port: args.address.port,
        cluster: args.cluster.into(),
        ..Default::default()
    };
    match change {
        OverrideChange::Weight(weight) => request.weight = Some(weight),
        OverrideChange::Enabled(enabled) => request.enabled = Some(enabled),
        OverrideChange::Reset => request.undo = true,
    }
    let call = args
        .plan
        .call(&args.target, endpoints::OVERRIDE_INSTANCE, &request);
    let Some(answer) = call.await? else {
        return Ok(ExitCode::SUCCESS);
    };

    let weight = describe_value(&answer, "weight", |values| format!("{:?}", values.weight));
    let enabled = describe_value(&answer, "enabled", |values| values.enabled.to_string());
    if matches!(change, OverrideChange::Weight(_)) && !args.target.json {
        say(format_args!(
            "Dubbo and the default load balancer of Spring Cloud ignore weights. To take their \
             calls off an instance, drain or disable it."
        ));
    }
    let effect = match change {
        OverrideChange::Weight(_) => weight,
        OverrideChange::Enabled(_) => enabled,
        OverrideChange::Reset => format!("{weight}; {enabled}"),
    };
    let text = format!("{} of {}: {effect}", args.address, args.service);
    args.target.report(&answer, &text)
}

/// Says what the value `name` was before an override, and what it is now.
fn describe_value(
    answer: &OverrideResponse,
    name: &str,
    format_value: fn(&OverridableValues) -> String,
) -> String {
    let before = format_value(&answer.old_values);
    match &answer.new_values {
        Some(after) => format!("{name}: {before} -> {}", format_value(after)),
        None => format!("{name} was {before}, and the instance is gone"),
    }
}

/// Registers an instance that needs no heartbeats, through the native API.
async fn register(args: RegisterArgs) -> anyhow::Result<ExitCode> {
    // JSON has no NaN or infinity, so they would arrive as the default weight.
    anyhow::ensure!(args.weight.is_finite(), "the weight must be a number");

    let address = &args.address;
    let mut request = RegistrationRequest {
        service: args.place.reference(&args.service),
        ip: address.host.as_str().into(),
        port: address.port,
        cluster: args.cluster.into(),
        weight: Some(args.weight),
        ephemeral: Some(!args.persistent),
        ..Default::default()
    };
    for (key, value) in args.metadata {
        request.metadata.insert(key.into(), value.into());
    }
    let call = args
        .plan
        .call(&args.target, endpoints::REGISTER_INSTANCE, &request);
    // A deregistration gets the same rejection, but has no such flag.
    let result = call.await.map_err(|error| {
        let advice = "To register it a second time, add --allow-similar";
        with_advice(error, ErrorCode::InstanceHasOwner, advice)
    });
    let Some(answer) = result? else {
        return Ok(ExitCode::SUCCESS);
    };

    let done = format!("registered {address} for {}", args.service);
    args.target.report(&answer, &done)
}

/// Deregisters a persistent or manually registered instance.
async fn deregister(args: DeregisterArgs) -> anyhow::Result<ExitCode> {
    let service = &args.service;
    let address = &args.address;
    let params = DeregistrationParams {
        service: args.place.reference(service),
        ip: address.host.as_str().into(),
        port: i64::from(address.port).into(),
        ephemeral: (!args.persistent).into(),
    };
    let call = args
        .plan
        .call(&args.target, endpoints::DEREGISTER_INSTANCE, &params);
    let Some(answer) = call.await? else {
        return Ok(ExitCode::SUCCESS);
    };

    if !answer.deregistered {
        let text = format!("{service} has no such instance {address}");
        return Err(CommandError::new(ErrorCode::InstanceNotFound, text).into());
    }
    let done = format!("deregistered {address} from {service}");
    args.target.report(&answer, &done)
}
