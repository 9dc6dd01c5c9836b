//! The command `roster service`.

use std::process::ExitCode;

use clap::Subcommand;
use roster_model::limits;
use roster_schema::{
    FoundService, ProtectionRequest, ProtectionResponse, ServiceListEntry, ServiceSearchResult,
};

use crate::{
    ApiArgs, ServiceGroup, insight,
    probe::{self, CheckArgs},
    row, table,
};

#[derive(Subcommand)]
pub(super) enum ServiceCommand {
    /// List the services of a namespace.
    List {
        /// Namespace of the services.
        #[arg(long, default_value = roster_model::DEFAULT_NAMESPACE)]
        namespace: String,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Find services by the beginnings of words: in their names, the addresses of instances, and
    /// metadata such as zone=b.
    Search {
        /// Services must match all of these words. Without words, all services are listed.
        words: Vec<String>,
        /// Namespace to search [default: all of them]
        #[arg(long, default_value = "*", hide_default_value = true)]
        namespace: String,
        /// Only list services that lost all instances, or whose instances are all unhealthy,
        /// disabled or without a weight.
        #[arg(long)]
        failing: bool,
        /// Number of services to list.
        #[arg(long, default_value_t = 50)]
        most: usize,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// List the services that lost instances, the worst first, and who calls them.
    Losses {
        #[command(flatten)]
        target: ApiArgs,
    },
    /// List the services that subscribe to a service, and those that it subscribes to.
    Dependencies {
        /// Name of the service, without its group.
        service: String,
        #[command(flatten)]
        place: ServiceGroup,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Set the protection threshold of a service. When too few instances are healthy, clients see
    /// all of them as healthy.
    Protect {
        /// Name of the service, without its group.
        service: String,
        /// Protect the service when this share of its instances or less is healthy, 0 to 1
        /// [default: no protection]
        #[arg(long)]
        threshold: Option<f64>,
        #[command(flatten)]
        place: ServiceGroup,
        #[command(flatten)]
        target: ApiArgs,
    },
    Check(Box<CheckArgs>),
}

/// Runs a subcommand of `roster service`.
pub(super) async fn run(command: ServiceCommand) -> anyhow::Result<ExitCode> {
    match command {
        ServiceCommand::Check(args) => probe::run(*args).await,
        ServiceCommand::Losses { target } => insight::losses(&target).await,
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
            most,
            target,
        } => search(&words.join(" "), &namespace, failing, most, &target).await,
        ServiceCommand::Protect {
            service,
            threshold,
            place,
            target,
        } => {
            // JSON has no such numbers, so they would arrive as no threshold.
            anyhow::ensure!(
                threshold.is_none_or(f64::is_finite),
                "the threshold must be a number"
            );
            let request = ProtectionRequest {
                service: place.reference(&service),
                threshold,
            };
            let answer: ProtectionResponse = target.post("/services/protection", &request).await?;
            match threshold {
                Some(threshold) => target.report(
                    &answer,
                    &format!("protection threshold of {service}: {threshold}"),
                ),
                None => target.report(&answer, &format!("{service} is not protected")),
            }
        }
    }
}

/// Prints the services of a namespace with their numbers of instances and subscribers.
async fn list(namespace: &str, target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let services: Vec<ServiceListEntry> =
        target.get("/services", &[("namespace", namespace)]).await?;
    let mut table = table(&["GROUP", "NAME", "INSTANCES", "SUBSCRIBERS"]);
    for ServiceListEntry {
        service,
        instances,
        subscribers,
    } in &services
    {
        table.add_row(row(&[
            &service.group,
            &service.name,
            instances,
            subscribers,
        ]));
    }
    target.report(&services, &table.to_string())
}

/// Searches for services page by page, and returns up to `limit` of them, and whether there are
/// more.
pub(super) async fn find(
    filter: &[(&str, &str)],
    limit: usize,
    target: &ApiArgs,
) -> anyhow::Result<(Vec<FoundService>, bool)> {
    let mut found = Vec::new();
    let mut after = Some(String::new());
    while let Some(next) = after.take_if(|_| found.len() < limit) {
        let size = (limit - found.len()).min(limits::FOUND).to_string();
        let query = [filter, &[("size", &size), ("after", &next)]].concat();
        let page: ServiceSearchResult = target.get("/services/search", &query).await?;
        after = page.next;
        found.extend(page.services);
    }
    Ok((found, after.is_some()))
}

/// Prints up to `limit` services that match `words`, with their health and what has matched.
async fn search(
    words: &str,
    namespace: &str,
    failing: bool,
    limit: usize,
    target: &ApiArgs,
) -> anyhow::Result<ExitCode> {
    let filter = [
        ("text", words),
        ("namespace", namespace),
        ("failing", &failing.to_string()),
    ];
    let (found, has_more) = find(&filter, limit, target).await?;
    let mut table = table(&["NAMESPACE", "GROUP", "NAME", "HEALTHY", "MATCHING"]);
    for FoundService {
        service,
        instances,
        healthy,
        failing,
        lost,
        vanished,
        matching,
        ..
    } in &found
    {
        let health = match instances {
            0 if *failing => "all lost".to_owned(),
            0 if *vanished => "vanished".to_owned(),
            _ if *lost > 0 => format!("{healthy} of {instances}, {lost} lost"),
            _ => format!("{healthy} of {instances}"),
        };
        let matching = matching.as_deref().unwrap_or_default();
        table.add_row(row(&[
            &service.namespace,
            &service.group,
            &service.name,
            &health,
            &matching,
        ]));
    }
    let more = if has_more {
        "\nThere are more. Use more words, or --most."
    } else {
        ""
    };
    target.report(&found, &format!("{table}{more}"))
}
