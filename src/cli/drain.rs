//! The command `roster instance drain`, and the texts of all drains.

use std::{collections::BTreeSet, net::SocketAddr, process::ExitCode, time::Duration};

use anyhow::{anyhow, ensure};
use clap::Args;
use roster_model::{DEFAULT_GROUP, DEFAULT_NAMESPACE, HostPort, SuggestedCommand};
use roster_process::terminal::say;
use roster_schema::{
    DrainAllRequest, DrainProgress, DrainRequest, DrainResponse, Endpoint, EndpointInput,
    EndpointRequest, ErrorCode, ServiceName, ServiceReference, endpoints,
};

use crate::{
    ApiArgs,
    failover::RequestEffect,
    grammar, joined, millis,
    plan::{PlanArgs, fetch_plan},
    printable, row, success_if, table,
    wrong_names::IgnoreNotFound,
};

/// The longest grace period that a node chooses.
const MAX_GRACE: Duration = Duration::from_secs(60);
/// How much longer than its timeout and its grace period a drain may take. The change itself
/// needs a majority of the nodes.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(30);

// How long a drain waits.
#[derive(Args)]
pub(super) struct WaitArgs {
    /// How long to wait for subscribers to receive the change.
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    pub(super) timeout: Duration,
    /// Additional wait for in-flight requests [default: 36s for Spring Cloud instances, 11s during a
    /// migration, 6s for Dubbo instances, otherwise 200ms]
    #[arg(long, value_parser = humantime::parse_duration)]
    pub(super) grace: Option<Duration>,
}

impl WaitArgs {
    /// How long the command waits for the answer of the node.
    pub(super) fn request_timeout(&self) -> Duration {
        self.timeout
            .saturating_add(self.grace.unwrap_or(MAX_GRACE))
            .saturating_add(TIMEOUT_MARGIN)
    }
}

#[derive(Args)]
// clap's `allow_missing_positional` would fail if an option separates the two arguments.
#[command(override_usage = "roster instance drain [OPTIONS] [SERVICE] <IP:PORT>")]
pub(super) struct DrainArgs {
    /// Name of the service, without its group. Or only the address, to drain all its services.
    #[arg(value_name = "SERVICE|IP:PORT")]
    service: String,
    /// Address of the instance.
    #[arg(value_name = "IP:PORT", value_parser = grammar::instance_address)]
    address: Option<HostPort>,
    /// Namespace of the services [default: public]
    #[arg(long, short)]
    #[arg(env = grammar::NAMESPACE_VARIABLE, value_parser = grammar::one_namespace)]
    namespace: Option<String>,
    /// Drain the address in all namespaces.
    #[arg(long, conflicts_with = "address")]
    all_namespaces: bool,
    /// Group of the service. Without a service, the drain covers all groups.
    #[arg(long, short, default_value = DEFAULT_GROUP, requires = "address")]
    group: String,
    #[command(flatten)]
    wait: WaitArgs,
    /// Undo the drain.
    #[arg(long)]
    undo: bool,
    #[command(flatten)]
    plan: PlanArgs,
    #[command(flatten)]
    target: ApiArgs,
    #[command(flatten)]
    missing: IgnoreNotFound,
}

/// Runs `roster instance drain`. The node does the waiting. The exit code is 1 if clients may still
/// use the instance.
pub(super) async fn run(args: DrainArgs) -> anyhow::Result<ExitCode> {
    let first = &args.service;
    let Some(address) = &args.address else {
        let address = grammar::instance_address(first)
            .map_err(|advice| anyhow!("`{first}` is not an address; {advice}"))?;
        let result = drain_all_services(&args, &address).await;
        return args.missing.apply(&[ErrorCode::AddressNotFound], result);
    };

    ensure!(
        first.parse::<SocketAddr>().is_err(),
        "drain one address at a time"
    );
    // An instance that belongs to another service may still receive traffic, so that error is not
    // ignored.
    args.missing.apply(
        &[ErrorCode::ServiceNotFound, ErrorCode::InstanceNotFound],
        drain_one_service(&args, address).await,
    )
}

async fn drain_one_service(args: &DrainArgs, address: &HostPort) -> anyhow::Result<ExitCode> {
    let service = &args.service;
    let namespace = args.namespace.as_deref().unwrap_or(DEFAULT_NAMESPACE);
    let request = DrainRequest {
        service: ServiceReference {
            namespace: namespace.into(),
            group: (&args.group).into(),
            service: service.into(),
        },
        ip: address.host.clone(),
        port: address.port,
        timeout_millis: Some(millis(args.wait.timeout)),
        grace_millis: args.wait.grace.map(millis),
        undo: args.undo,
    };
    let Some((result, was_drained)) = args.send(endpoints::DRAIN_INSTANCE, &request).await? else {
        return Ok(ExitCode::SUCCESS);
    };

    let mut text = if result.instance_count == 0 {
        format!("nothing to do: {service} no longer has an instance {address}")
    } else {
        describe(&format!("{address} of {service}"), &result, was_drained)
    };
    if !result.other_services.is_empty() {
        let mut others = result.other_services.iter();
        let command = if others.all(|service| service.namespace == namespace) {
            SuggestedCommand::new("instance drain").option("-n", namespace)
        } else {
            SuggestedCommand::new("instance drain --all-namespaces")
        };
        let command = command.argument(address);
        text = format!("{text}\nbefore you stop the application, run: {command}");
    }
    args.report(&result, was_drained, &text)
}

async fn drain_all_services(args: &DrainArgs, address: &HostPort) -> anyhow::Result<ExitCode> {
    let namespace = match &args.namespace {
        _ if args.all_namespaces => "*",
        named => named.as_deref().unwrap_or_default(),
    };
    let request = DrainAllRequest {
        namespace: namespace.into(),
        ip: address.host.clone(),
        port: address.port,
        timeout_millis: Some(millis(args.wait.timeout)),
        grace_millis: args.wait.grace.map(millis),
        undo: args.undo,
    };
    let Some((result, was_drained)) = args.send(endpoints::DRAIN_ALL_INSTANCES, &request).await?
    else {
        return Ok(ExitCode::SUCCESS);
    };

    let mut lines = Vec::new();
    if !result.services.is_empty() {
        lines.push(format!("services: {}", name_services(&result.services)));
    }
    if result.instance_count == 0 && !result.in_use_elsewhere {
        lines.push(format!(
            "nothing to do: no service still has an instance {address}"
        ));
    } else {
        lines.push(describe(&address.to_string(), &result, was_drained));
    }
    args.report(&result, was_drained, &lines.join("\n"))
}

impl DrainArgs {
    /// Reviews and sends a drain or its undo. Returns the response, and for an undo whether it has
    /// ended a drain, if that is known. `None` after a dry run.
    async fn send<I: EndpointInput>(
        &self,
        endpoint: Endpoint<I, DrainResponse>,
        input: &I,
    ) -> anyhow::Result<Option<(DrainResponse, Option<bool>)>> {
        let Self { plan, target, .. } = self;
        let Some(request) = plan.review_one(target, endpoint.request(input)).await? else {
            return Ok(None);
        };
        let was_drained = if self.undo {
            ends_a_drain(target, &request).await
        } else {
            None
        };

        let longest = self.wait.request_timeout();
        let result = target
            .call_encoded(RequestEffect::Change, longest, endpoint, request)
            .await?;
        Ok(Some((result, was_drained)))
    }

    /// Prints the result, and returns the exit code.
    fn report(
        &self,
        result: &DrainResponse,
        was_drained: Option<bool>,
        text: &str,
    ) -> anyhow::Result<ExitCode> {
        if self.target.json && was_drained == Some(false) {
            say(format_args!("{text}"));
        }
        self.target.report(result, text)?;
        Ok(success_if(result.drained || self.undo))
    }
}

/// Whether an undo would end a drain, which its response does not tell. `None` if the node shows no
/// plan, as for a user who may not read the service.
async fn ends_a_drain(target: &ApiArgs, undo: &EndpointRequest) -> Option<bool> {
    let plan = fetch_plan(target, std::slice::from_ref(undo)).await.ok()?;
    if plan.has_rejections() || plan.steps.first()?.fingerprint.is_none() {
        return None;
    }

    let mut fields = plan.changes().flat_map(|change| &change.fields);
    Some(fields.any(|field| field.name == "drained"))
}

/// Formats the outcome of the drain of `instance`, or of its undo.
fn describe(instance: &str, result: &DrainResponse, was_drained: Option<bool>) -> String {
    // Only the response to an undo has no progress.
    if result.progress.is_some() {
        return describe_outcome(instance, result);
    }
    match was_drained {
        Some(true) => format!("{instance} is no longer drained"),
        Some(false) => format!("nothing to do: {instance} was not drained"),
        None => format!("{instance} is not drained now; the node does not say whether it was"),
    }
}

/// Says whether `subject`, an instance or a host, is drained, and who may still call it.
pub(super) fn describe_outcome(subject: &str, result: &DrainResponse) -> String {
    let Some(progress) = &result.progress else {
        return String::new();
    };

    let mut lines = describe_unseen_clients(progress);
    let seconds = progress.elapsed_millis as f64 / 1_000.0;
    if result.in_use_elsewhere {
        lines.push(describe_other_namespaces(subject, &result.other_services));
    } else if result.registered_in_nacos {
        lines.push(format!(
            "{subject} is no longer listed here, but it is registered in Nacos, whose subscribers \
             still get it. Disable it there too"
        ));
    } else if !result.drained {
        lines.push(format!(
            "{subject} is no longer listed, but some clients may still use it"
        ));
        if let Some(service) = &progress.unconfirmed_service
            && result.services.len() > 1
        {
            let service = name_services(std::slice::from_ref(service));
            lines.push(format!(
                "the first service that is not confirmed: {service}"
            ));
        }
        lines.extend(describe_remaining_clients(progress));
    } else if result.other_services.is_empty() {
        // Other registries (origins) may list the instance too, and their clients are unknown here.
        let nobody = if progress.unseen_origins.is_empty() {
            "no client"
        } else {
            "no client of this cluster"
        };
        lines.push(format!(
            "drained {subject} in {seconds:.1} s: {nobody} routes to it now"
        ));
    } else {
        lines.push(format!("drained {subject} in {seconds:.1} s"));
    }

    if !result.other_services.is_empty() {
        let others = name_services(&result.other_services);
        lines.push(format!(
            "these services still receive traffic there: {others}"
        ));
    }
    lines.join("\n")
}

/// Says why it is not safe to stop `subject`, although the drain itself is complete.
fn describe_other_namespaces(subject: &str, others: &[ServiceName]) -> String {
    let namespaces: BTreeSet<&str> = others.iter().map(|service| &*service.namespace).collect();
    if namespaces.is_empty() {
        return format!(
            "do not stop {subject}: it also serves a namespace that you may not read. If that is \
             another machine with the same address, name your namespace with --namespace"
        );
    }

    let namespaces = printable(&Vec::from_iter(namespaces).join(", "));
    format!(
        "do not stop {subject}: it also serves these namespaces: {namespaces}. Add \
         --all-namespaces, or if that is another machine with the same address, name your \
         namespace with --namespace"
    )
}

/// Joins the names of services, safe to print. Namespace and group are left out if both are the
/// defaults.
pub(super) fn name_services(services: &[ServiceName]) -> String {
    let mut names = Vec::new();
    for ServiceName {
        namespace,
        group,
        name,
    } in services
    {
        if *namespace == DEFAULT_NAMESPACE && *group == DEFAULT_GROUP {
            names.push(name.to_string());
        } else {
            names.push(format!("{namespace}:{group}:{name}"));
        }
    }
    printable(&names.join(", "))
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
    if !progress.unresponsive_nodes.is_empty() {
        lines.push(format!(
            "these nodes do not say which lists their clients have: {}",
            joined(&progress.unresponsive_nodes)
        ));
    }

    if progress.cache_remaining_millis > 0 {
        let seconds = progress.cache_remaining_millis.div_ceil(1_000);
        lines.push(format!(
            "clients that read lists over HTTP or DNS may use it for {seconds} s"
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
                format!("no ack for {} s", waiting.lag_millis / 1_000)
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
