//! What `roster migrate` and `roster site` share: the other servers, and the status of an origin.

use std::{path::PathBuf, process::ExitCode, time::Duration};

use anyhow::Context;
use clap::Args;
use roster_model::{Language, Origin};
use roster_ops::{
    endpoints::LIST_ORIGINS,
    origins::{CopyProgress, OriginList, OriginState, OriginStatus, frozen_notice},
};
use roster_platform::input;
use roster_schema::{
    BlockerWaiver, ChangeResponse, Endpoint, EndpointInput, OriginListParams, RemoteServers,
};

use crate::{ApiArgs, client::SLOW_CALL_TIMEOUT, printable, variant_name};

/// The timeout for a request that reads all of Nacos.
pub(super) const FULL_READ_TIMEOUT: Duration =
    Duration::from_secs(3_600).saturating_add(SLOW_CALL_TIMEOUT);

/// The blockers that a step accepts.
#[derive(Args)]
pub(super) struct WaiverArgs {
    /// Ignore this blocker, as named in the status or the error. Can be repeated.
    #[arg(long, value_name = "BLOCKER", value_delimiter = ',')]
    waive: Vec<String>,
}

impl WaiverArgs {
    /// The names of the waived blockers.
    pub(super) fn names(&self) -> Vec<String> {
        self.waive.clone()
    }

    /// The waived blockers for a request. With `force`, all blockers are waived.
    pub(super) fn with_force(&self, force: bool) -> BlockerWaiver {
        BlockerWaiver {
            waive: self.names(),
            force,
        }
    }
}

/// The servers of another registry.
#[derive(Args)]
pub(super) struct RemoteArgs {
    /// Main addresses of the remote servers, such as http://HOST:8848. Roster's nodes must be able
    /// to reach them.
    #[arg(required = true, value_name = "URL", value_delimiter = ',')]
    urls: Vec<String>,
    /// PEM file with the remote servers' CA [default: the nodes' system CAs]
    #[arg(long, value_name = "FILE")]
    source_ca: Option<PathBuf>,
    /// Forget an earlier --source-ca, and use the nodes' system CAs again.
    #[arg(long, conflicts_with = "source_ca")]
    no_source_ca: bool,
}

impl RemoteArgs {
    /// The URLs, the CA and the credentials of the other registry, for a request. The credentials
    /// come from `ROSTER_SOURCE_LOGIN`, because other users of the machine could see a flag.
    /// Without that variable the stored ones stay, and an empty one removes them.
    pub(super) fn servers(&self) -> anyhow::Result<RemoteServers> {
        let read = |file: &PathBuf| {
            input::read_small_file(file).with_context(|| format!("cannot read {}", file.display()))
        };

        let login = input::read_variable("ROSTER_SOURCE_LOGIN")?;
        let (user, password) = match login.as_deref() {
            None => None,
            Some("") => Some(("", "")),
            Some(login) => Some(
                login
                    .split_once(':')
                    .context("ROSTER_SOURCE_LOGIN must be user:password")?,
            ),
        }
        .unzip();

        let ca = match &self.source_ca {
            Some(file) => Some(read(file)?),
            None => self.no_source_ca.then(String::new),
        };
        Ok(RemoteServers {
            urls: self.urls.clone(),
            user: user.map(String::from),
            password: password.map(String::from),
            ca,
        })
    }
}

impl ApiArgs {
    /// Reads the status of all origins. With `detailed` the node also finds out which clients still
    /// depend on them.
    pub(super) async fn origins(&self, detailed: bool) -> anyhow::Result<OriginList> {
        let params = OriginListParams {
            detailed: detailed.into(),
        };
        self.call_within(SLOW_CALL_TIMEOUT, LIST_ORIGINS, &params)
            .await
    }

    /// Posts a change of a migration or of a site link, and prints `done`. The timeout is about an
    /// hour, because the node may first read all data of the other registry.
    pub(super) async fn change_origin<I: EndpointInput>(
        &self,
        endpoint: Endpoint<I, ChangeResponse>,
        input: &I,
        done: &str,
    ) -> anyhow::Result<ExitCode> {
        let answer = self.call_within(FULL_READ_TIMEOUT, endpoint, input).await?;
        self.report(&answer, done)
    }
}

/// Formats `heading: count`, the `first` entries below it, and how many more there are. A `count`
/// of `None` is shown as `unknown`.
pub(super) fn format_counted_list(heading: &str, count: Option<usize>, first: &[String]) -> String {
    let mut text = match count {
        Some(count) => format!("{heading}: {count}"),
        None => format!("{heading}: unknown"),
    };
    for entry in first {
        text += &format!("\n  {}", printable(entry));
    }
    if let Some(count) = count
        && count > first.len()
    {
        text += &format!("\n  and {} more", count - first.len());
    }
    text
}

/// Formats the status of an origin for `roster migrate status` and `roster site status`.
pub(super) fn describe(status: &OriginStatus) -> String {
    let name = &status.name;
    let state = variant_name(&status.state);
    let mut lines = vec![format!("{name}: {state} {}", status.urls.join(", "))];

    lines.extend(describe_import(status));
    if name == Origin::NACOS {
        lines.extend(describe_migration(status));
    } else if name == Origin::KUBERNETES {
        lines.push(format!("exported: {} instances", status.exported));
    }

    lines.push(format_counted_list(
        "differences",
        Some(status.difference_count),
        &status.differences,
    ));
    if let Some(until) = status.freeze_ends_at {
        let notice = frozen_notice(Language::default(), until);
        lines.push(format!("warning: {notice}"));
    }
    for service in &status.failovers {
        let service = printable(service);
        lines.push(format!("failover: the callers of {service} get this site"));
    }
    if status.may_have_more_failovers() {
        lines.push("failover: only the first services are listed".to_owned());
    }

    // Kubernetes has no step that could be blocked.
    if name != Origin::KUBERNETES {
        lines.push(format!("blockers: {}", status.blockers.len()));
        lines.extend(status.blockers.iter().map(|blocker| format!("  {blocker}")));
    }
    lines.join("\n")
}

/// Lines about how current the data from an origin is, and how much there is.
fn describe_import(status: &OriginStatus) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(error) = &status.error {
        lines.push(format!("error: {}", printable(error)));
    }
    if let Some(age) = status.age_millis {
        let seconds = age as f64 / 1_000.0;
        lines.push(format!(
            "age of the data: {seconds:.1} s, read by {}",
            status.node
        ));
    }
    if let Some(delay) = status.delay_millis {
        lines.push(format!("delay of the last change: {delay} ms"));
    }

    let CopyProgress { done, total } = status.progress;
    if status.state == OriginState::Copying && total > 0 {
        lines.push(format!("read: {done} of {total}"));
    }

    lines.push(format!(
        "imported: {} instances of {} services",
        status.imported, status.service_count
    ));
    if status.held > 0 {
        lines.push(format!(
            "held: {} instances that {} does not list now",
            status.held, status.name
        ));
    }
    lines
}

/// Lines about how far a migration from Nacos has got.
fn describe_migration(status: &OriginStatus) -> Vec<String> {
    let mut lines = Vec::new();
    if status.read_only {
        lines.push("exported: nothing (read-only)".to_owned());
    } else if status.exporters.is_empty() && status.exported > 0 {
        lines.push(format!(
            "exported: not confirmed, so subscribers on Nacos may be missing {} instances",
            status.exported
        ));
    } else {
        lines.push(format!(
            "exported: {} instances, by {} nodes",
            status.exported,
            status.exporters.len()
        ));
    }

    let side = if status.configs_switched {
        "Roster"
    } else {
        "Nacos"
    };
    lines.push(format!("configs are changed in: {side}"));

    if let Some(providers) = &status.providers {
        lines.push(format!(
            "services: {} have moved to Roster, {} are on both sides, {} remain in Nacos",
            providers.moved.count, providers.moving.count, providers.remaining.count
        ));
    }
    lines.push(format_counted_list(
        "clients on Nacos",
        status.client_count,
        &status.clients,
    ));
    lines
}
