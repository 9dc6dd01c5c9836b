//! `/roster/v1/origins`, `/migration/…` and `/sites`: other registries whose instances this cluster
//! imports.

use std::time::Duration;

use roster_api::http::{ApiError, ApiResult, bad_request, context::Context};
use roster_bridge::{blocker::BlockerKind, nacos::check::SourceInventory};
use roster_model::{
    MetadataOperation, Migration, Millis, Origin, Proposal, Remote, Secret, SiteLink, SitePolicy,
    limits,
};
use roster_ops::origins::{OriginList, StatusDepth, Waiver};
use roster_schema::{
    BlockerWaiver, CHANGED, ChangeResponse, MigrationRequest, MigrationStartResponse, NoInput,
    OriginListParams, RemoteServers, SiteLinkRequest, SitePolicyRequest, SwitchConfigsRequest,
    UnlinkSiteParams, split_list,
};
use strum::VariantNames;

use crate::{
    plans::{Prepared, commit},
    resolve,
};

/// The most bytes of the user and the password for an origin.
const MAX_LOGIN_BYTES: usize = 1_024;
/// The longest text of CA certificates for an origin.
const MAX_CA_BYTES: usize = 64 << 10;
/// The longest text of a site policy.
const MAX_POLICY_BYTES: usize = 16;

/// A check and each later step read all of Nacos.
pub(crate) const CHECK_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Fails with status 400 and the text `rule` unless the condition holds.
fn require(holds: bool, rule: &str) -> Result<(), ApiError> {
    if holds {
        Ok(())
    } else {
        Err(bad_request(rule))
    }
}

/// Parses the kinds of blockers that the operator accepts.
fn waived_kinds(names: &[impl AsRef<str>]) -> Result<Waiver, ApiError> {
    let kinds = names
        .iter()
        .map(|name| name.as_ref().parse::<BlockerKind>())
        .collect::<Result<_, _>>();
    kinds.map(Waiver::Kinds).map_err(|_| {
        bad_request(format!(
            "the blockers are {}",
            BlockerKind::VARIANTS.join(", ")
        ))
    })
}

/// The blockers that the operator accepts: all with `force`, otherwise those in `waive`.
fn parse_waiver(request: &BlockerWaiver) -> ApiResult<Waiver> {
    if request.force {
        Ok(Waiver::All)
    } else {
        waived_kinds(&request.waive)
    }
}

/// Validates how to reach the other registry: addresses, credentials and CA.
fn parse_remote(request: &RemoteServers) -> ApiResult<Remote> {
    let urls: Vec<String> = request
        .urls
        .iter()
        .map(|url| url.trim().to_owned())
        .collect();
    require((1..=32).contains(&urls.len()), "name 1 to 32 addresses")?;

    let login = parse_login(&request.user, &request.password)?;

    require(
        request.ca.len() <= MAX_CA_BYTES && !request.ca.contains("PRIVATE KEY"),
        "the CA must be 64 KiB of certificates at most",
    )?;
    let ca = if request.ca.is_empty() {
        None
    } else {
        Some(request.ca.clone())
    };

    Ok(Remote { urls, login, ca })
}

/// Validates the user and the password. Without both, the other registry needs no login.
fn parse_login(user: &str, password: &str) -> ApiResult<Option<(String, Secret)>> {
    if user.is_empty() {
        require(password.is_empty(), "a password needs a user")?;
        return Ok(None);
    }
    require(
        user.len() + password.len() <= MAX_LOGIN_BYTES,
        "the user and the password must be 1 KiB at most",
    )?;
    Ok(Some((user.to_owned(), password.into())))
}

/// Validates the parameter `name`, which says for how long something stays, and fills in its
/// default.
fn parse_delay(name: &str, delay: Option<Millis>, default: Millis) -> ApiResult<Millis> {
    require(
        delay <= Some(86_400_000),
        &format!("{name} must be a day at most"),
    )?;
    Ok(delay.unwrap_or(default))
}

/// Validates the settings of a migration from Nacos, and fills in the defaults.
fn parse_migration(request: &MigrationRequest) -> ApiResult<Migration> {
    let rate = request.max_requests_per_second.unwrap_or(5_000);
    require(
        (50..=1_000_000).contains(&rate),
        "maxRequestsPerSecond must be from 50 to 1000000",
    )?;
    let hold = parse_delay("retainMissingMillis", request.retain_missing_millis, 45_000)?;

    Ok(Migration {
        remote: parse_remote(&request.remote)?,
        grpc_tls: request.grpc_tls,
        rate,
        hold,
        read_only: request.read_only,
        overwrite: request.overwrite,
        skip_users: request.skip_users,
    })
}

/// Fails unless a linked site may have this name.
fn check_site_name(name: &str) -> ApiResult<()> {
    let is_word = name
        .bytes()
        .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    let is_name = is_word && (1..=32).contains(&name.len()) && Origin::is_site(name);
    require(
        is_name,
        "a site has 1 to 32 lower-case letters, digits and hyphens, and is not called nacos or \
         kubernetes",
    )
}

/// Splits `namespace:group:service` into its parts, each of which may end with `*`.
fn parse_service_pattern(pattern: &str) -> ApiResult<[String; 3]> {
    const RULE: &str =
        "the services must be one namespace:group:service, with * only at the end of a part";

    let mut parts = Vec::new();
    for part in pattern.splitn(3, ':') {
        require(!part.trim_end_matches('*').contains(['*', ',']), RULE)?;
        parts.push(part.to_owned());
    }
    parts.try_into().map_err(|_| bad_request(RULE))
}

/// Validates the site's name and the settings of its link, and fills in the defaults.
fn parse_site_link(request: &SiteLinkRequest) -> ApiResult<SiteLink> {
    check_site_name(&request.site)?;
    let services = parse_service_pattern(request.service_pattern.as_deref().unwrap_or("*:*:*"))?;
    let priority = request.priority.unwrap_or(1);
    let hold = parse_delay("failbackDelayMillis", request.failback_delay_millis, 30_000)?;
    let budget = request.max_instances.unwrap_or(200_000);
    require(
        (1..=limits::IMPORTS).contains(&budget),
        &format!("maxInstances must be from 1 to {}", limits::IMPORTS),
    )?;

    Ok(SiteLink {
        remote: parse_remote(&request.remote)?,
        services,
        priority,
        hold,
        budget,
    })
}

/// `GET /roster/v1/origins`: the status of all registries from which instances are imported,
/// gathered from all nodes. With `detailed` it also has their clients, failovers and blockers.
/// Fails while this node does not have all data.
pub(crate) async fn list(context: &Context, params: OriginListParams) -> ApiResult<OriginList> {
    // A node that is catching up may not know all origins.
    context.reader()?.complete()?;
    let depth = if params.detailed.parse_or(false)? {
        StatusDepth::Blockers
    } else {
        StatusDepth::Progress
    };
    let origins = context.api.origin_statuses(depth).await;
    Ok(OriginList { origins })
}

/// `POST /roster/v1/migration/check`: reads what a migration would copy from Nacos, without
/// starting one.
pub(crate) async fn check(
    context: &Context,
    request: MigrationRequest,
) -> ApiResult<SourceInventory> {
    Ok(context
        .api
        .check_migration(&parse_migration(&request)?)
        .await?)
}

/// `POST /roster/v1/migration/start`: starts a migration from Nacos, or changes the settings of the
/// running one.
pub(crate) async fn start(
    context: &Context,
    request: MigrationRequest,
) -> ApiResult<MigrationStartResponse> {
    let (operation, source) = context
        .api
        .start_migration(&parse_migration(&request)?, &waived_kinds(&request.waive)?)
        .await?;
    commit(context, Proposal::Origin(operation)).await?;
    Ok(MigrationStartResponse { source })
}

/// `POST /roster/v1/migration/switch-config`: makes Roster the side on which configs are changed,
/// or Nacos with `back`.
pub(crate) async fn switch_configs(
    context: &Context,
    request: SwitchConfigsRequest,
) -> ApiResult<ChangeResponse> {
    let waiver = parse_waiver(&request.waiver)?;
    let operation = context.api.switch_configs(!request.back, &waiver).await?;
    commit(context, Proposal::Origin(operation)).await
}

/// `POST /roster/v1/cluster/resume-exports`: lets a restored cluster write to its origins.
pub(crate) async fn resume_exports(context: &Context, _: NoInput) -> ApiResult<ChangeResponse> {
    commit(context, context.api.bridges.gate.resumption()?).await
}

/// `POST /roster/v1/migration/finish`: completes the migration, unless a blocker remains.
pub(crate) async fn finish(context: &Context, request: BlockerWaiver) -> ApiResult<ChangeResponse> {
    let operation = context
        .api
        .finish_migration(&parse_waiver(&request)?)
        .await?;
    commit(context, Proposal::Origin(operation)).await
}

/// `POST /roster/v1/migration/abort`: gives up the migration, unless a blocker remains.
pub(crate) async fn abort(context: &Context, request: BlockerWaiver) -> ApiResult<ChangeResponse> {
    let operation = context
        .api
        .abort_migration(&parse_waiver(&request)?)
        .await?;
    commit(context, Proposal::Origin(operation)).await
}

/// `POST /roster/v1/sites`: links another site, whose instances are then imported, or changes its
/// link.
pub(crate) async fn link(context: &Context, request: SiteLinkRequest) -> ApiResult<ChangeResponse> {
    let link = parse_site_link(&request)?;
    let waiver = parse_waiver(&request.waiver)?;
    let operation = context.api.link_site(&request.site, &link, &waiver).await?;
    commit(context, Proposal::Origin(operation)).await
}

/// `DELETE /roster/v1/sites`: ends the link to a site, unless a blocker remains.
pub(crate) async fn unlink(
    context: &Context,
    params: UnlinkSiteParams,
) -> ApiResult<ChangeResponse> {
    let waiver = waived_kinds(&split_list(&params.waive))?;
    let site = params.site.required()?;
    resolve::site(context, site).await?;
    let operation = context.api.unlink_site(site, &waiver).await?;
    commit(context, Proposal::Origin(operation)).await
}

/// `POST /roster/v1/services/sites`: sets when the callers of a service get the instances of linked
/// sites. The policy is stored as a label in the service's metadata.
pub(crate) async fn set_policy(
    context: &Context,
    SitePolicyRequest { service, policy }: SitePolicyRequest,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    let service = resolve::service(context, &service).await?;
    require(
        policy.len() <= MAX_POLICY_BYTES && SitePolicy::parse(&policy).is_some(),
        "the policy must be failover, failover:N, local or merge",
    )?;

    // The update replaces all settings of the service, so it must start from the newest ones.
    context.api.group.catch_up().await?;
    let mut settings = context
        .api
        .service(&service)?
        .map(|(_, view)| view.metadata())
        .unwrap_or_default();
    settings.metadata = settings.metadata.with(SitePolicy::LABEL, &policy);

    let update = MetadataOperation::Update {
        service: service.into_inner(),
        metadata: settings,
    };
    let proposals = vec![Proposal::Metadata(update)];
    Ok(Prepared::proposing(context, proposals, CHANGED))
}
