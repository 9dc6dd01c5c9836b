//! The command `roster site`.

use std::{process::ExitCode, time::Duration};

use clap::Subcommand;
use roster_model::Origin;
use roster_schema::{
    ErrorCode, ServiceReference, SiteLinkRequest, SitePolicyRequest, UnlinkSiteParams, endpoints,
};

use crate::{
    ApiArgs, ServiceGroup, millis,
    origins::{RemoteArgs, WaiverArgs, describe},
    plan::PlanArgs,
    wrong_names::IgnoreNotFound,
};

#[derive(Subcommand)]
pub(super) enum SiteCommand {
    /// Link another cluster as a standby site.
    ///
    /// Its instances are used when this site has too few. Run the command again to change settings.
    /// Omitted options keep their values.
    Link {
        /// Name for the site. Its instances carry it in the roster.site metadata.
        site: String,
        #[command(flatten)]
        remote: RemoteArgs,
        /// Services to import. Each part may end with * [default: *:*:*]
        #[arg(long, value_name = "NAMESPACE:GROUP:SERVICE")]
        services: Option<String>,
        /// Failover order. The site with the lowest number is used first [default: 1]
        #[arg(long)]
        priority: Option<u32>,
        /// How long subscribers stay at this site after a preferred site recovers [default: 30s]
        #[arg(long, value_parser = humantime::parse_duration, value_name = "DURATION")]
        failback_delay: Option<Duration>,
        /// Maximum number of instances to import. An instance counts once per KiB [default: 200000]
        #[arg(long, value_name = "N")]
        max_instances: Option<usize>,
        #[command(flatten)]
        waiver: WaiverArgs,
        /// Link the site even if it is unreachable, and ignore all blockers.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Unlink a site and remove its instances.
    ///
    /// Fails while subscribers have no other instances.
    Unlink {
        /// Name of the site.
        site: String,
        #[command(flatten)]
        waiver: WaiverArgs,
        #[command(flatten)]
        target: ApiArgs,
        #[command(flatten)]
        missing: IgnoreNotFound,
    },
    /// Show how current the data from each site and Kubernetes is.
    Status(ApiArgs),
    /// Set a service's failover policy.
    SetPolicy {
        /// Name of the service.
        service: String,
        /// failover: the first site with a healthy instance; failover:N: the first with N healthy
        /// instances; local: only this site; merge: all sites.
        policy: String,
        #[command(flatten)]
        place: ServiceGroup,
        #[command(flatten)]
        plan: PlanArgs,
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
            failback_delay,
            max_instances,
            waiver,
            force,
            target,
        } => {
            let done = format!("linked the site {site}; see `roster site status`");
            let request = SiteLinkRequest {
                site,
                remote: remote.servers()?,
                service_pattern: services,
                priority,
                failback_delay_millis: failback_delay.map(millis),
                max_instances,
                waiver: waiver.with_force(force),
            };
            target
                .change_origin(endpoints::LINK_SITE, &request, &done)
                .await
        }
        SiteCommand::Unlink {
            site,
            waiver,
            target,
            missing,
        } => missing.apply(
            &[ErrorCode::SiteNotFound],
            unlink(&site, &waiver, &target).await,
        ),
        SiteCommand::Status(target) => show_status(&target).await,
        SiteCommand::SetPolicy {
            service,
            policy,
            place,
            target,
            plan,
        } => set_policy(place.reference(&service), policy, &plan, &target).await,
    }
}

/// Ends the link to a site.
async fn unlink(site: &str, waiver: &WaiverArgs, target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let params = UnlinkSiteParams {
        site: site.into(),
        waive: waiver.names().join(",").into(),
    };
    let answer = target.call(endpoints::UNLINK_SITE, &params).await?;
    target.report(&answer, &format!("unlinked the site {site}"))
}

/// Prints the status of all origins but Nacos, which `roster migrate status` shows.
async fn show_status(target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let mut list = target.origins(true).await?;
    list.origins.retain(|status| status.name != Origin::NACOS);
    if list.origins.is_empty() {
        return target.report(&list, "no site is linked");
    }

    let sections: Vec<String> = list.origins.iter().map(describe).collect();
    target.report(&list, &sections.join("\n\n"))
}

/// Sets which sites the callers of a service get.
async fn set_policy(
    service: ServiceReference,
    policy: String,
    plan: &PlanArgs,
    target: &ApiArgs,
) -> anyhow::Result<ExitCode> {
    let done = format!("{} has the policy {policy}", service.service);
    let request = SitePolicyRequest { service, policy };
    let call = plan.call(target, endpoints::SET_SITE_POLICY, &request);
    let Some(answer) = call.await? else {
        return Ok(ExitCode::SUCCESS);
    };
    target.report(&answer, &done)
}
