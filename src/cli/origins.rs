//! What `roster migrate` and `roster site` share: the other servers, and the status of an origin.

use std::{env, fs, path::PathBuf, process::ExitCode, time::Duration};

use anyhow::Context;
use clap::Args;
use reqwest::Method;
use roster_model::{Language, Origin};
use roster_ops::origins::{OriginState, OriginStatus, frozen_notice};
use roster_schema::{BlockerWaiver, ChangeResponse, MigrationProgress, RemoteServers};
use serde::Serialize;

use crate::{ApiArgs, client::OPERATION, name_of, printable};

/// The timeout for a request that reads all of Nacos.
pub(super) const FULL_READ: Duration = Duration::from_secs(3_600).saturating_add(OPERATION);

/// The blockers that a step accepts.
#[derive(Args)]
pub(super) struct WaiverArgs {
    /// Go on despite this blocker. The status and each refusal show the names. May be given several
    /// times.
    #[arg(long, value_name = "BLOCKER")]
    waive: Vec<String>,
}

impl WaiverArgs {
    /// The waived blockers as the API takes them, separated by commas.
    pub(super) fn names(&self) -> String {
        self.waive.join(",")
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
    /// Main addresses of its servers, such as http://HOST:8848. The nodes connect to them.
    #[arg(required = true, value_name = "URL")]
    urls: Vec<String>,
    /// PEM file with the CA of their certificates [default: the CAs that the nodes trust]
    #[arg(long, value_name = "FILE")]
    source_ca: Option<PathBuf>,
}

impl RemoteArgs {
    /// The URLs, the CA and the credentials of the other registry, for a request. The credentials
    /// come from `ROSTER_SOURCE_LOGIN`, because other users of the machine could see a flag.
    pub(super) fn servers(&self) -> anyhow::Result<RemoteServers> {
        let read = |file: &PathBuf| {
            fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))
        };
        Ok(RemoteServers {
            urls: self.urls.join(","),
            login: env::var("ROSTER_SOURCE_LOGIN").unwrap_or_default(),
            ca: self
                .source_ca
                .as_ref()
                .map(read)
                .transpose()?
                .unwrap_or_default(),
        })
    }
}

/// Converts an optional duration to milliseconds, the unit in which the API takes `--hold`.
pub(super) fn millis(duration: Option<Duration>) -> Option<u64> {
    duration.map(|duration| duration.as_millis().try_into().unwrap_or(u64::MAX))
}

impl ApiArgs {
    /// Reads the status of all origins. With `clients` the node also finds out which clients still
    /// depend on them.
    pub(super) async fn origins(&self, clients: bool) -> anyhow::Result<Vec<OriginStatus>> {
        self.call(
            OPERATION,
            Method::GET,
            "/origins",
            &[("clients", &clients.to_string())],
            Vec::new(),
        )
        .await
    }

    /// Posts a change of a migration or of a site link, and prints `done`. The timeout is about an
    /// hour, because the node may first read all data of the other registry.
    pub(super) async fn change_origin(
        &self,
        path: &str,
        body: &impl Serialize,
        done: &str,
    ) -> anyhow::Result<ExitCode> {
        self.report(
            &self
                .post_within::<ChangeResponse>(FULL_READ, path, body)
                .await?,
            done,
        )
    }
}

/// Formats `heading: count`, the `first` entries below it, and how many more there are. A `count`
/// of `None` is shown as `unknown`.
pub(super) fn listing(heading: &str, count: Option<usize>, first: &[String]) -> String {
    let more = count
        .filter(|count| *count > first.len())
        .map(|count| format!("and {} more", count - first.len()));
    let lines: String = first
        .iter()
        .chain(&more)
        .map(|line| format!("\n  {}", printable(line)))
        .collect();
    format!(
        "{heading}: {}{lines}",
        count.map_or_else(|| "unknown".to_owned(), |count| count.to_string())
    )
}

/// Formats the status of an origin for `roster migrate status` and `roster site status`.
pub(super) fn describe(status: &OriginStatus) -> String {
    let OriginStatus {
        name,
        node,
        services,
        imported,
        held,
        exported,
        progress: (read, all),
        ..
    } = status;
    let mut lines = vec![format!(
        "{name}: {} {}",
        name_of(&status.state),
        status.urls.join(", ")
    )];
    lines.extend(
        status
            .error
            .iter()
            .map(|error| format!("error: {}", printable(error))),
    );
    lines.extend(status.age.map(|age| {
        format!(
            "age of the data: {:.1} s, read by {node}",
            age as f64 / 1_000.0
        )
    }));
    lines.extend(
        status
            .delay
            .map(|delay| format!("delay of the last change: {delay} ms")),
    );
    if status.state == OriginState::Copying && *all > 0 {
        lines.push(format!("read: {read} of {all}"));
    }
    lines.push(format!(
        "imported: {imported} instances of {services} services"
    ));
    if *held > 0 {
        lines.push(format!(
            "held: {held} instances that {name} does not list now"
        ));
    }
    if name == Origin::NACOS {
        lines.push(if status.read_only {
            "exported: nothing (read-only)".to_owned()
        } else {
            format!(
                "exported: {exported} instances, by {} nodes",
                status.exporters.len()
            )
        });
        lines.push(format!(
            "configs are changed in: {}",
            if status.configs_switched {
                "Roster"
            } else {
                "Nacos"
            }
        ));
        if let Some(MigrationProgress {
            remaining,
            moving,
            moved,
        }) = &status.providers
        {
            let [remaining, moving, moved] =
                [remaining, moving, moved].map(|services| services.count);
            lines.push(format!(
                "services: {moved} have moved to Roster, {moving} are on both sides, {remaining} \
                 remain in Nacos"
            ));
        }
        lines.push(listing(
            "clients on Nacos",
            status.client_count,
            &status.clients,
        ));
    } else if name == Origin::KUBERNETES {
        lines.push(format!("exported: {exported} instances"));
    }
    lines.push(listing(
        "differences",
        Some(status.difference_count),
        &status.differences,
    ));
    lines.extend(
        status
            .frozen_until
            .map(|until| format!("warning: {}", frozen_notice(Language::default(), until))),
    );
    lines.extend(status.failovers.iter().map(|service| {
        format!(
            "failover: the callers of {} get this site",
            printable(service)
        )
    }));
    if name != Origin::KUBERNETES {
        lines.push(format!("blockers: {}", status.blockers.len()));
        lines.extend(status.blockers.iter().map(|blocker| format!("  {blocker}")));
    }
    lines.join("\n")
}
