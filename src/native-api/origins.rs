//! `/roster/v1/origins`, `/migration/…` and `/sites`: other registries whose instances this cluster
//! imports.
//!
//! A setting that a request omits keeps its value. A plan shows how the settings change, but does
//! not contact the other registry, so only the real request can find a blocker.

use std::time::Duration;

use roster_api::http::{ApiError, ApiResult, bad_request, context::Context};
use roster_bridge::{blocker::BlockerKind, nacos::check::SourceInventory};
use roster_model::{
    MetadataOperation, Migration, Millis, Origin, OriginOperation, OriginSettings, Proposal,
    Remote, Secret, SiteLink, SitePolicy, limits,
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

/// The blockers that the operator accepts: all with `force`, otherwise those in `waive`. A plan
/// looks for none.
fn parse_waiver(context: &Context, request: &BlockerWaiver) -> ApiResult<Waiver> {
    if request.force || context.is_plan() {
        Ok(Waiver::All)
    } else {
        waived_kinds(&request.waive)
    }
}

/// Validates how to reach the other registry: addresses, credentials and CA. What the request omits
/// is as in `stored`.
fn parse_remote(request: &RemoteServers, stored: &Remote) -> ApiResult<Remote> {
    let urls: Vec<String> = request
        .urls
        .iter()
        .map(|url| url.trim().to_owned())
        .collect();
    require((1..=32).contains(&urls.len()), "name 1 to 32 addresses")?;

    let login = parse_login(request, &urls, stored)?;

    let ca = request.ca.as_ref().or(stored.ca.as_ref());
    let ca = ca.filter(|ca| !ca.is_empty()).cloned();
    require(
        ca.as_ref()
            .is_none_or(|ca| ca.len() <= MAX_CA_BYTES && !ca.contains("PRIVATE KEY")),
        "the CA must be 64 KiB of certificates at most",
    )?;

    Ok(Remote { urls, login, ca })
}

/// Validates the user and the password for `urls`. Without both, the other registry needs no login.
fn parse_login(
    request: &RemoteServers,
    urls: &[String],
    stored: &Remote,
) -> ApiResult<Option<(String, Secret)>> {
    let stored_user = stored.login.as_ref().map(|(user, _)| user);
    let user = request.user.as_ref().or(stored_user);
    let password = request.password.as_deref().unwrap_or_default();
    let Some(user) = user.filter(|user| !user.is_empty()) else {
        require(password.is_empty(), "a password needs a user")?;
        return Ok(None);
    };

    if request.password.is_none() && Some(user) == stored_user {
        // Otherwise a mistyped address would get a password that the sender may not even know.
        require(
            urls.iter().all(|url| stored.urls.contains(url)),
            "the stored password is not sent to a new address; enter the credentials again",
        )?;
        return Ok(stored.login.clone());
    }
    require(
        user.len() + password.len() <= MAX_LOGIN_BYTES,
        "the user and the password must be 1 KiB at most",
    )?;
    Ok(Some((user.clone(), password.into())))
}

/// Validates the parameter `name`, which says for how long something stays.
fn parse_delay(name: &str, delay: Millis) -> ApiResult<Millis> {
    require(
        delay <= 86_400_000,
        &format!("{name} must be a day at most"),
    )?;
    Ok(delay)
}

/// Validates the settings of a migration from Nacos. Those that the request omits are as in the
/// `running` migration, or else have their defaults.
fn parse_migration(
    request: &MigrationRequest,
    running: Option<&Migration>,
) -> ApiResult<Migration> {
    let defaults = Migration {
        rate: 5_000,
        hold: 45_000,
        ..Migration::default()
    };
    let kept = running.unwrap_or(&defaults);

    let rate = request.max_requests_per_second.unwrap_or(kept.rate);
    require(
        (50..=1_000_000).contains(&rate),
        "maxRequestsPerSecond must be from 50 to 1000000",
    )?;
    let hold = request.retain_missing_millis.unwrap_or(kept.hold);

    Ok(Migration {
        remote: parse_remote(&request.remote, &kept.remote)?,
        grpc_tls: request.grpc_tls.or(kept.grpc_tls),
        rate,
        hold: parse_delay("retainMissingMillis", hold)?,
        read_only: request.read_only.unwrap_or(kept.read_only),
        overwrite: request.overwrite.unwrap_or(kept.overwrite),
        skip_users: request.skip_users.unwrap_or(kept.skip_users),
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

/// Validates the settings of a link. Those that the request omits are as in the `existing` link, or
/// else have their defaults.
fn parse_site_link(request: &SiteLinkRequest, existing: Option<&SiteLink>) -> ApiResult<SiteLink> {
    let defaults = SiteLink {
        remote: Remote::default(),
        services: ["*"; 3].map(String::from),
        priority: 1,
        hold: 30_000,
        budget: 200_000,
    };
    let kept = existing.unwrap_or(&defaults);

    let services = match &request.service_pattern {
        Some(pattern) => parse_service_pattern(pattern)?,
        None => kept.services.clone(),
    };
    let hold = request.failback_delay_millis.unwrap_or(kept.hold);
    let budget = request.max_instances.unwrap_or(kept.budget);
    require(
        (1..=limits::IMPORTS).contains(&budget),
        &format!("maxInstances must be from 1 to {}", limits::IMPORTS),
    )?;

    Ok(SiteLink {
        remote: parse_remote(&request.remote, &kept.remote)?,
        services,
        priority: request.priority.unwrap_or(kept.priority),
        hold: parse_delay("failbackDelayMillis", hold)?,
        budget,
    })
}

/// The origin of this name as the cluster has it now, if it runs.
async fn current_origin(context: &Context, name: &str) -> ApiResult<Option<Origin>> {
    context.api.group.catch_up().await?;
    Ok(context.api.bridges.origin(name))
}

fn prepare<O: Send + 'static>(
    context: &Context,
    operation: OriginOperation,
    response: O,
) -> Prepared<'_, O> {
    Prepared::proposing(context, vec![Proposal::Origin(operation)], response)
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
        .check_migration(&parse_migration(&request, None)?)
        .await?)
}

/// `POST /roster/v1/migration/start`: starts a migration from Nacos, or changes the settings of the
/// running one.
pub(crate) async fn start(
    context: &Context,
    request: MigrationRequest,
) -> ApiResult<Prepared<'_, MigrationStartResponse>> {
    let running = current_origin(context, Origin::NACOS).await?;
    let migration = parse_migration(&request, running.as_ref().and_then(Origin::migration))?;
    let waiver = waived_kinds(&request.waive)?;

    let (operation, source) = if context.is_plan() {
        let settings = OriginSettings::Nacos(migration.clone());
        let origin = context
            .api
            .new_origin(Origin::NACOS, &migration.remote, settings)?;
        (OriginOperation::Start(Box::new(origin)), String::new())
    } else {
        context.api.start_migration(&migration, &waiver).await?
    };
    Ok(prepare(
        context,
        operation,
        MigrationStartResponse { source },
    ))
}

/// `POST /roster/v1/migration/switch-config`: makes Roster the side on which configs are changed,
/// or Nacos with `back`.
pub(crate) async fn switch_configs(
    context: &Context,
    request: SwitchConfigsRequest,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    let waiver = parse_waiver(context, &request.waiver)?;
    let operation = context.api.switch_configs(!request.back, &waiver).await?;
    Ok(prepare(context, operation, CHANGED))
}

/// `POST /roster/v1/cluster/resume-exports`: lets a restored cluster write to its origins.
pub(crate) async fn resume_exports(context: &Context, _: NoInput) -> ApiResult<ChangeResponse> {
    commit(context, context.api.bridges.gate.resumption()?).await
}

/// `POST /roster/v1/migration/finish`: completes the migration, unless a blocker remains.
pub(crate) async fn finish(
    context: &Context,
    request: BlockerWaiver,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    let operation = context
        .api
        .finish_migration(&parse_waiver(context, &request)?)
        .await?;
    Ok(prepare(context, operation, CHANGED))
}

/// `POST /roster/v1/migration/abort`: gives up the migration, unless a blocker remains.
pub(crate) async fn abort(
    context: &Context,
    request: BlockerWaiver,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    let operation = context
        .api
        .abort_migration(&parse_waiver(context, &request)?)
        .await?;
    Ok(prepare(context, operation, CHANGED))
}

/// `POST /roster/v1/sites`: links another site, whose instances are then imported, or changes its
/// link.
pub(crate) async fn link(
    context: &Context,
    request: SiteLinkRequest,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    let site = &request.site;
    check_site_name(site)?;
    let existing = current_origin(context, site).await?;
    let link = parse_site_link(&request, existing.as_ref().and_then(Origin::link))?;

    let operation = if context.is_plan() {
        let settings = OriginSettings::Site(link.clone());
        let origin = context.api.new_origin(site, &link.remote, settings)?;
        OriginOperation::Start(Box::new(origin))
    } else {
        let waiver = parse_waiver(context, &request.waiver)?;
        context.api.link_site(site, &link, &waiver).await?
    };
    Ok(prepare(context, operation, CHANGED))
}

/// `DELETE /roster/v1/sites`: ends the link to a site, unless a blocker remains.
pub(crate) async fn unlink(
    context: &Context,
    params: UnlinkSiteParams,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    let waiver = if context.is_plan() {
        Waiver::All
    } else {
        waived_kinds(&split_list(&params.waive))?
    };
    let site = params.site.required()?;
    resolve::site(context, site).await?;
    let operation = context.api.unlink_site(site, &waiver).await?;
    Ok(prepare(context, operation, CHANGED))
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
