//! The command `roster explain`.

use std::{net::IpAddr, process::ExitCode, time::Duration};

use anyhow::bail;
use clap::Args;
use roster_model::{DEFAULT_NAMESPACE, HostPort};
use roster_schema::{ExplainParams, ExplainResponse, RecordedEvent, endpoints};

use crate::{
    ApiArgs, ServiceGroup, address, failure::FailureKind, millis, printable, warn_if_filtered,
    warn_of_missing_nodes,
};

/// Explain why an instance is missing or unhealthy.
///
/// Queries all nodes for its state and recent events. The exit code is 4 if no node knows the
/// service or address.
#[derive(Args)]
#[command(after_help = "Examples:
  roster explain orders 10.0.0.5:8080    what happened to an instance
  roster explain orders                  what happened to all instances of a service
  roster explain 10.0.0.5                what runs on a machine, and what ran there
  roster explain --since 5m              what happened to all instances, configs and nodes")]
pub(super) struct ExplainArgs {
    /// A service, an address (IP or IP:PORT), or both.
    #[arg(num_args = 0..=2, value_name = "SERVICE|ADDRESS")]
    what: Vec<String>,
    /// Only show events from this period.
    #[arg(
        long,
        default_value = "1d",
        value_parser = humantime::parse_duration,
        value_name = "DURATION"
    )]
    since: Duration,
    #[command(flatten)]
    place: ServiceGroup,
    #[command(flatten)]
    target: ApiArgs,
}

/// What the arguments name.
#[derive(Debug, Default, PartialEq, Eq)]
struct ExplainSubject<'a> {
    service: Option<&'a str>,
    host: String,
    port: Option<u16>,
}

impl<'a> ExplainSubject<'a> {
    /// Interprets the arguments: none, a service, an address, or a service and an address.
    fn parse(what: &'a [String]) -> anyhow::Result<Self> {
        match what {
            [service, address] => match Self::address(address) {
                Some(named) => Ok(Self {
                    service: Some(service),
                    ..named
                }),
                None => bail!("`{address}` is not an address such as 10.0.0.5 or 10.0.0.5:8080"),
            },
            // A service may have any name. Nobody gives it that of an address.
            [one] => Ok(Self::address(one).unwrap_or(Self {
                service: Some(one),
                ..Self::default()
            })),
            _ => Ok(Self::default()),
        }
    }

    /// Parses `IP` or `HOST:PORT`. None for anything else, such as the name of a service.
    fn address(text: &str) -> Option<Self> {
        if let Ok(ip) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
            return Some(Self {
                service: None,
                host: ip.to_string(),
                port: None,
            });
        }
        let HostPort { host, port } = text.parse().ok()?;
        Some(Self {
            service: None,
            host: host.into(),
            port: Some(port),
        })
    }
}

/// Runs `roster explain`: prints the cluster's explanation, and the recorded events behind it.
pub(super) async fn run(args: ExplainArgs) -> anyhow::Result<ExitCode> {
    let subject = ExplainSubject::parse(&args.what)?;
    let mut params = ExplainParams {
        service: args.place.reference(subject.service.unwrap_or_default()),
        ip: subject.host.as_str().into(),
        port: subject.port.into(),
        within_millis: millis(args.since).into(),
        ..Default::default()
    };
    if args.what.is_empty() && params.service.namespace != DEFAULT_NAMESPACE {
        params.only_namespace = params.service.namespace.as_str().into();
    }
    let story = args.target.call(endpoints::EXPLAIN, &params).await?;

    warn_if_filtered(story.filtered_by_permissions);
    warn_of_missing_nodes(&story.unresponsive_nodes, &story.down_nodes);
    args.target.report(&story, &describe(&story, &subject))?;

    // The node rejects an unknown service. For an unknown address it says how far it looked back.
    let is_known = subject.host.is_empty()
        || !story.instances.is_empty()
        || story.events.iter().any(|event| event.ip.is_some());
    if is_known {
        return Ok(ExitCode::SUCCESS);
    }
    Ok(FailureKind::of_missing_name(story.unresponsive_nodes.is_empty()).into())
}

/// Formats the answer, and below it the events.
fn describe(story: &ExplainResponse, subject: &ExplainSubject<'_>) -> String {
    let mut lines: Vec<String> = story
        .answer
        .iter()
        .map(|sentence| printable(sentence))
        .collect();

    let is_about_everything = subject.service.is_none() && subject.host.is_empty();
    if !story.events.is_empty() {
        lines.push("\nWhat happened (times are UTC):".into());
    } else if is_about_everything && story.filtered_by_permissions {
        lines.push("Nothing happened to anything that you can read.".into());
    } else if is_about_everything {
        lines.push("Nothing happened.".into());
    }
    if story.truncated {
        lines.push("  There are older events. Ask for a single instance to see them.".into());
    }

    // Each event names its instance, unless all are about the same one.
    let is_about_one_instance = subject.service.is_some() && subject.port.is_some();
    for event in &story.events {
        lines.push(format!("  {}", format_event(event, !is_about_one_instance)));
    }
    lines.join("\n")
}

/// Formats an event with its time in UTC, and with its service and address if `names_instance`.
fn format_event(event: &RecordedEvent, names_instance: bool) -> String {
    let at = std::time::UNIX_EPOCH + Duration::from_millis(event.at);
    let at = humantime::format_rfc3339_millis(at)
        .to_string()
        .replace('T', " ")
        .replace('Z', "");
    let mut of = match (&event.service, &event.ip, event.port) {
        (Some(service), Some(ip), Some(port)) if names_instance => {
            format!("{service} {}  ", address(ip, port))
        }
        _ => String::new(),
    };
    if let Some(config) = &event.config {
        of = format!("{}:{}:{}  ", config.namespace, config.group, config.data_id);
    }
    printable(&format!("{at}  {of}{}", event.message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_and_addresses_are_told_apart() {
        let named = |what: &[&str]| {
            let what: Vec<String> = what.iter().map(|text| (*text).to_owned()).collect();
            ExplainSubject::parse(&what)
                .map(
                    |ExplainSubject {
                         service,
                         host,
                         port,
                     }| (service.map(str::to_owned), host, port),
                )
                .ok()
        };
        let orders = || Some("orders".to_owned());
        assert_eq!(named(&["orders"]), Some((orders(), "".into(), None)));
        assert_eq!(
            named(&["orders", "10.0.0.5:80"]),
            Some((orders(), "10.0.0.5".into(), Some(80)))
        );
        assert_eq!(
            named(&["orders", "10.0.0.5"]),
            Some((orders(), "10.0.0.5".into(), None))
        );
        assert_eq!(named(&["10.0.0.5"]), Some((None, "10.0.0.5".into(), None)));
        assert_eq!(named(&["[::1]:80"]), Some((None, "::1".into(), Some(80))));
        assert_eq!(named(&["orders", "no address"]), None);
    }
}
