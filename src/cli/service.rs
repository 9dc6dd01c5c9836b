//! The command `roster service`.

use std::process::ExitCode;

use clap::Subcommand;
use roster_process::terminal::say;
use roster_schema::{
    ErrorCode, FoundService, InstanceAvailability, InstancePageParams, ProtectionRequest,
    ServiceListParams, ServiceParams, ServiceReference, ServiceSearchParams, ServiceSearchResult,
    endpoints,
};
use serde_json::json;

use crate::{
    ApiArgs, ServiceGroup, grammar, insight,
    plan::PlanArgs,
    probe::{self, CheckArgs},
    row, table, warn_if_filtered, warn_of_missing_nodes,
    wrong_names::IgnoreNotFound,
};

#[derive(Subcommand)]
pub(super) enum ServiceCommand {
    /// List services and their available instances.
    List {
        /// Namespace of the services.
        #[arg(long, short, default_value = roster_model::DEFAULT_NAMESPACE)]
        #[arg(env = grammar::NAMESPACE_VARIABLE, value_parser = grammar::one_namespace)]
        namespace: String,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Search services by name, address or metadata.
    ///
    /// Each word matches by prefix. Search metadata with KEY=VALUE, such as zone=b.
    Search {
        /// Words that must all match. Without words, all services are listed.
        words: Vec<String>,
        /// Namespace to search [default: all namespaces]
        #[arg(long, short, default_value = "*", hide_default_value = true)]
        #[arg(value_parser = grammar::namespace_or_all)]
        namespace: String,
        /// Only list services without an available instance.
        #[arg(long)]
        failing: bool,
        /// Maximum number of services to list.
        #[arg(long, default_value_t = 50)]
        limit: usize,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// List applications that recently lost instances.
    ///
    /// The most severe come first, each with its subscribers and the config changes that preceded
    /// the loss.
    Losses {
        /// Only this namespace [default: all namespaces]
        #[arg(long, short, default_value = "*", hide_default_value = true)]
        #[arg(value_parser = grammar::namespace_or_all)]
        namespace: String,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// List a service's subscribers, subscriptions and configs.
    Dependencies {
        /// Name of the service, without its group.
        service: String,
        #[command(flatten)]
        place: ServiceGroup,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Show or set a service's protection threshold.
    ///
    /// When too few instances are healthy, clients see all instances as healthy. Without
    /// --threshold or --off, the command shows the current value.
    Protect {
        /// Name of the service, without its group.
        service: String,
        /// Protect the service when the healthy fraction of instances is at or below this value,
        /// from 0 to 1.
        #[arg(long)]
        threshold: Option<f64>,
        /// Remove the threshold.
        #[arg(long, conflicts_with = "threshold")]
        off: bool,
        #[command(flatten)]
        place: ServiceGroup,
        #[command(flatten)]
        plan: PlanArgs,
        #[command(flatten)]
        target: ApiArgs,
    },
    Check(Box<CheckArgs>),
    /// Delete a service that has no instances, with its settings.
    #[command(visible_alias = "remove")]
    Delete {
        /// Name of the service, without its group.
        service: String,
        #[command(flatten)]
        place: ServiceGroup,
        #[command(flatten)]
        plan: PlanArgs,
        #[command(flatten)]
        target: ApiArgs,
        #[command(flatten)]
        missing: IgnoreNotFound,
    },
}

/// Runs a subcommand of `roster service`.
pub(super) async fn run(command: ServiceCommand) -> anyhow::Result<ExitCode> {
    match command {
        ServiceCommand::Check(args) => probe::run(*args).await,
        ServiceCommand::Losses { namespace, target } => insight::losses(&namespace, &target).await,
        ServiceCommand::Dependencies {
            service,
            place,
            target,
        } => insight::dependencies(&service, &place, &target).await,
        ServiceCommand::List { namespace, target } => list(&namespace, &target).await,
        ServiceCommand::Search {
            words,
            namespace,
            failing,
            limit,
            target,
        } => {
            let params = ServiceSearchParams {
                query: words.join(" ").into(),
                namespace: namespace.into(),
                failing: failing.into(),
                ..Default::default()
            };
            search(params, limit, &target).await
        }
        ServiceCommand::Protect {
            service,
            threshold,
            off,
            place,
            target,
            plan,
        } => {
            let service = place.reference(&service);
            if threshold.is_none() && !off {
                return show_protect_threshold(service, &target).await;
            }
            set_protect_threshold(service, threshold, &plan, &target).await
        }
        ServiceCommand::Delete {
            service,
            place,
            plan,
            target,
            missing,
        } => missing.apply(
            &[ErrorCode::ServiceNotFound],
            remove(place.reference(&service), &plan, &target).await,
        ),
    }
}

async fn remove(
    service: ServiceReference,
    plan: &PlanArgs,
    target: &ApiArgs,
) -> anyhow::Result<ExitCode> {
    let params = ServiceParams { service };
    let call = plan.call(target, endpoints::DELETE_SERVICE, &params);
    let Some(answer) = call.await? else {
        return Ok(ExitCode::SUCCESS);
    };

    let name = &params.service.service;
    target.report(&answer, &format!("removed the service {name}"))
}

/// Prints the protection threshold of a service.
async fn show_protect_threshold(
    service: ServiceReference,
    target: &ApiArgs,
) -> anyhow::Result<ExitCode> {
    let params = InstancePageParams {
        service,
        limit: 1.into(),
        ..Default::default()
    };
    let page = target.call(endpoints::LIST_ALL_INSTANCES, &params).await?;

    let name = &params.service.service;
    let text = match page.protect_threshold {
        Some(threshold) => format!("protection threshold of {name}: {threshold}"),
        None => format!("{name} has no protection threshold"),
    };
    target.report(&json!({"protectThreshold": page.protect_threshold}), &text)
}

/// Sets the protection threshold of a service, or removes it.
async fn set_protect_threshold(
    service: ServiceReference,
    threshold: Option<f64>,
    plan: &PlanArgs,
    target: &ApiArgs,
) -> anyhow::Result<ExitCode> {
    // JSON has no NaN or infinity, so they would arrive as no threshold.
    if let Some(threshold) = threshold {
        anyhow::ensure!(threshold.is_finite(), "the threshold must be a number");
    }

    let request = ProtectionRequest {
        service,
        protect_threshold: threshold,
    };
    let call = plan.call(target, endpoints::PROTECT_SERVICE, &request);
    let Some(answer) = call.await? else {
        return Ok(ExitCode::SUCCESS);
    };

    let name = &request.service.service;
    let done = match threshold {
        Some(threshold) => format!("set the protection threshold of {name} to {threshold}"),
        None => format!("removed the protection threshold of {name}"),
    };
    target.report(&answer, &done)
}

/// Prints the services of a namespace with their numbers of instances and subscribers.
async fn list(namespace: &str, target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let params = ServiceListParams {
        namespace: namespace.into(),
        ..Default::default()
    };
    let list = target.call(endpoints::LIST_SERVICES, &params).await?;

    let details: Vec<String> = list
        .services
        .iter()
        .map(|entry| availability_details(&entry.availability).join(", "))
        .collect();
    let has_details = details.iter().any(|details| !details.is_empty());
    let mut columns = vec!["GROUP", "NAME", "INSTANCES", "AVAILABLE", "SUBSCRIBERS"];
    columns.extend(has_details.then_some("DETAILS"));

    let mut table = table(&columns);
    for (entry, details) in list.services.iter().zip(details) {
        let subscribers = if list.unresponsive_nodes.is_empty() && list.down_nodes.is_empty() {
            entry.subscriber_count.to_string()
        } else {
            format!("at least {}", entry.subscriber_count)
        };
        let mut cells = row(&[
            &entry.service.group,
            &entry.service.name,
            &entry.instance_count,
            &entry.availability.available_count,
            &subscribers,
        ]);
        cells.extend(has_details.then_some(details));
        table.add_row(cells);
    }

    warn_of_missing_nodes(&list.unresponsive_nodes, &list.down_nodes);
    target.report(&list, &table.to_string())
}

/// Searches for services page by page, and returns up to `limit` of them as one page.
pub(super) async fn find(
    mut params: ServiceSearchParams,
    limit: usize,
    target: &ApiArgs,
) -> anyhow::Result<ServiceSearchResult> {
    let mut found = ServiceSearchResult::default();
    while found.services.len() < limit {
        params.limit = (limit - found.services.len()).into();
        params.after = found.next.take().into();
        let page = target.call(endpoints::SEARCH_SERVICES, &params).await?;

        found.services.extend(page.services);
        found.next = page.next;
        found.totals = page.totals;
        found.filtered_by_permissions |= page.filtered_by_permissions;
        if found.next.is_none() {
            break;
        }
    }

    warn_if_filtered(found.filtered_by_permissions);
    Ok(found)
}

/// Prints up to `limit` matching services, with their availability and what has matched.
async fn search(
    params: ServiceSearchParams,
    limit: usize,
    target: &ApiArgs,
) -> anyhow::Result<ExitCode> {
    let found = find(params, limit, target).await?;

    let mut table = table(&["NAMESPACE", "GROUP", "NAME", "AVAILABLE", "MATCHING"]);
    for hit in &found.services {
        table.add_row(row(&[
            &hit.service.namespace,
            &hit.service.group,
            &hit.service.name,
            &describe_availability(hit),
            &hit.matching.as_deref().unwrap_or_default(),
        ]));
    }

    if found.next.is_some() {
        say(format_args!(
            "There may be more. Use more words, or --limit."
        ));
    }
    target.report(&found, &table.to_string())
}

/// How many instances of a service are available, and why the others are not.
fn describe_availability(hit: &FoundService) -> String {
    match hit.instance_count {
        0 if hit.failing => "all lost".to_owned(),
        0 if hit.vanished => "vanished".to_owned(),
        total => {
            let mut parts = vec![format!("{} of {total}", hit.availability.available_count)];
            parts.extend(availability_details(&hit.availability));
            parts.extend(nonzero_counts(&[
                (hit.not_checked_count, "not checked"),
                (hit.lost_count, "lost"),
            ]));
            parts.join(", ")
        }
    }
}

/// Why instances receive no traffic, or do although they are unhealthy. Example: `2 drained`.
fn availability_details(counts: &InstanceAvailability) -> Vec<String> {
    nonzero_counts(&[
        (counts.maintenance_count, "in maintenance"),
        (counts.drained_count, "drained"),
        (counts.disabled_count, "disabled"),
        (counts.zero_weight_count, "with weight 0"),
        (counts.unhealthy_count, "unhealthy"),
        (counts.failed_over_count, "unused after a site failover"),
        (
            counts.protected_count,
            "unhealthy but kept by the protection threshold",
        ),
    ])
}

/// Each count that is not 0, followed by its label.
fn nonzero_counts(counts: &[(usize, &str)]) -> Vec<String> {
    counts
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, label)| format!("{count} {label}"))
        .collect()
}
