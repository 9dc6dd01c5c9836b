//! The command `roster service`.

use std::process::ExitCode;

use clap::Subcommand;
use hyper::Method;
use serde_json::{Value, json};

use crate::{
    cli::{ApiArgs, ServiceGroup, client::call, printable, probe, probe::CheckArgs, table},
    model::limits,
    runtime::terminal::print,
};

#[derive(Subcommand)]
pub(super) enum ServiceCommand {
    /// List the services of a namespace.
    List {
        /// Namespace of the services.
        #[arg(long, default_value = crate::model::DEFAULT_NAMESPACE)]
        namespace: String,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Find services by the beginnings of words: in their names, the addresses of instances, and metadata such as zone=b.
    Search {
        /// Services must match all of these words. Without words, all services are listed.
        words: Vec<String>,
        /// Namespace to search [default: all of them]
        #[arg(long, default_value = "*", hide_default_value = true)]
        namespace: String,
        /// Only list services whose instances are all unhealthy, disabled or without a weight.
        #[arg(long)]
        failing: bool,
        /// Number of services to list.
        #[arg(long, default_value_t = 50)]
        most: usize,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Set the protection threshold of a service. When too few instances are healthy, clients see all of them as healthy.
    Protect {
        /// Name of the service, without its group.
        service: String,
        /// Protect the service when this share of its instances or less is healthy, 0 to 1 [default: no protection]
        #[arg(long)]
        threshold: Option<f64>,
        #[command(flatten)]
        place: ServiceGroup,
        #[command(flatten)]
        target: ApiArgs,
    },
    Check(Box<CheckArgs>),
}

pub(super) async fn run(command: ServiceCommand) -> anyhow::Result<ExitCode> {
    match command {
        ServiceCommand::Check(args) => probe::run(*args).await,
        ServiceCommand::List { namespace, target } => list(&namespace, &target).await,
        ServiceCommand::Search { words, namespace, failing, most, target } => {
            search(&words.join(" "), &namespace, failing, most, &target).await
        }
        ServiceCommand::Protect { service, threshold, place, target } => {
            let body = json!({
                "service": service, "group": place.group, "namespace": place.namespace, "threshold": threshold,
            });
            let answer = call(&target.server, Method::POST, "/services/protection", &[], Some(&body)).await?;
            match (target.json, threshold) {
                (true, _) => print(format_args!("{answer}"))?,
                (false, Some(threshold)) => print(format_args!("protection threshold of {service}: {threshold}"))?,
                (false, None) => print(format_args!("{service} is not protected"))?,
            }
            Ok(ExitCode::SUCCESS)
        }
    }
}

async fn list(namespace: &str, target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let services = call(&target.server, Method::GET, "/services", &[("namespace", namespace)], None).await?;
    if target.json {
        print(format_args!("{services}"))?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut table = table(&["GROUP", "NAME", "INSTANCES", "SUBSCRIBERS"]);
    for service in services.as_array().into_iter().flatten() {
        let text = |key: &str| printable(service[key].as_str().unwrap_or_default());
        table.add_row([
            text("group"),
            text("name"),
            service["instances"].to_string(),
            service["subscribers"].to_string(),
        ]);
    }
    print(format_args!("{table}"))?;
    Ok(ExitCode::SUCCESS)
}

/// Asks for pages until there are enough services.
async fn search(text: &str, namespace: &str, failing: bool, most: usize, target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let (failing, mut found, mut after) = (failing.to_string(), Vec::new(), Some(String::new()));
    while let Some(next) = after.take().filter(|_| found.len() < most) {
        let size = (most - found.len()).min(limits::FOUND).to_string();
        let query =
            [("text", text), ("namespace", namespace), ("failing", &failing), ("size", &size), ("after", &next)];
        let mut page = call(&target.server, Method::GET, "/services/search", &query, None).await?;
        after = page["next"].as_str().map(str::to_owned);
        if let Value::Array(services) = page["services"].take() {
            found.extend(services);
        }
    }
    let is_all = after.is_none();
    if target.json {
        print(format_args!("{}", Value::from(found)))?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut table = table(&["NAMESPACE", "GROUP", "NAME", "HEALTHY", "MATCHING"]);
    for service in &found {
        let text = |key: &str| printable(service[key].as_str().unwrap_or_default());
        let healthy = format!("{} of {}", service["healthy"], service["instances"]);
        table.add_row([text("namespace"), text("group"), text("name"), healthy, text("matching")]);
    }
    print(format_args!("{table}"))?;
    if !is_all {
        print(format_args!("There are more. Use more words, or --most."))?;
    }
    Ok(ExitCode::SUCCESS)
}
