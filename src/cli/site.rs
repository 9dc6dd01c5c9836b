//! The command `roster site`.

use std::{process::ExitCode, time::Duration};

use clap::Subcommand;
use roster_model::Origin;
use roster_schema::{ChangeResponse, SiteLinkRequest, SitePolicyRequest};

use crate::{
    ApiArgs, ServiceGroup,
    origins::{RemoteArgs, WaiverArgs, describe, millis},
};

#[derive(Subcommand)]
pub(super) enum SiteCommand {
    /// Follow another cluster, and use its instances when this one has too few. Run it again to
    /// replace the settings.
    Link {
        /// A name for the other site. Its instances get it as the metadata roster.site.
        site: String,
        #[command(flatten)]
        remote: RemoteArgs,
        /// Each part may end with * [default: *:*:*]
        #[arg(long, value_name = "NAMESPACE:GROUP:SERVICE")]
        services: Option<String>,
        /// Of several standby sites, the one with the lowest number is used first [default: 1]
        #[arg(long)]
        priority: Option<u32>,
        /// How long callers stay at this site after a better one is back [default: 30s]
        #[arg(long, value_parser = humantime::parse_duration)]
        hold: Option<Duration>,
        /// The most instances to take. One counts once for each KiB [default: 200000]
        #[arg(long)]
        budget: Option<usize>,
        #[command(flatten)]
        waiver: WaiverArgs,
        /// Link the site although it does not answer now, and despite all blockers.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// End a link, and remove the instances of the site. Refuses while callers have no others.
    Unlink {
        /// Its name.
        site: String,
        #[command(flatten)]
        waiver: WaiverArgs,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Show the age of the data of each site, and of Kubernetes.
    Status(ApiArgs),
    /// Set which sites the callers of a service get.
    Policy {
        /// Name of the service.
        service: String,
        /// reserve: the first site with a healthy instance; reserve:N: with N of them; local: only
        /// this site; merge: all sites.
        policy: String,
        #[command(flatten)]
        place: ServiceGroup,
        #[command(flatten)]
        target: ApiArgs,
    },
}

/// Runs a subcommand of `roster site`.
pub(super) async fn run(command: SiteCommand) -> anyhow::Result<ExitCode> {
    match command {
        SiteCommand::Link {
            site,
            remote,
            services,
            priority,
            hold,
            budget,
            waiver,
            force,
            target,
        } => {
            let done = format!("linked the site {site}; see `roster site status`");
            let remote = remote.servers()?;
            let waiver = waiver.with_force(force);
            let request = SiteLinkRequest {
                site,
                remote,
                services,
                priority,
                hold_millis: millis(hold),
                budget,
                waiver,
            };
            target.change_origin("/sites", &request, &done).await
        }
        SiteCommand::Unlink {
            site,
            waiver,
            target,
        } => target.report(
            &target
                .delete::<ChangeResponse>("/sites", &[("site", &site), ("waive", &waiver.names())])
                .await?,
            &format!("unlinked the site {site}"),
        ),
        SiteCommand::Status(target) => {
            let mut all = target.origins(true).await?;
            all.retain(|status| status.name != Origin::NACOS);
            let text = all.iter().map(describe).collect::<Vec<_>>().join("\n\n");
            target.report(
                &all,
                if all.is_empty() {
                    "no site is linked"
                } else {
                    &text
                },
            )
        }
        SiteCommand::Policy {
            service,
            policy,
            place,
            target,
        } => {
            let done = format!("{service} has the policy {policy}");
            let request = SitePolicyRequest {
                service: place.reference(&service),
                policy,
            };
            target.report(
                &target
                    .post::<ChangeResponse>("/services/sites", &request)
                    .await?,
                &done,
            )
        }
    }
}
