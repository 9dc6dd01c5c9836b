//! `/roster/v1/origins`, `/migration/…` and `/sites`: other registries whose instances this cluster
//! imports.

use std::time::Duration;

use roster_bridge::{blocker::BlockerKind, nacos::check::SourceInventory};
use roster_model::{
    MetadataOperation, Migration, Millis, Origin, OriginOperation, Proposal, Remote, SiteLink,
    SitePolicy, limits,
};
use roster_ops::origins::{OriginStatus, StatusDepth, Waiver};
use roster_schema::{
    BlockerWaiver, CHANGED, ChangeResponse, MigrationRequest, MigrationStartResponse,
    RemoteServers, SiteLinkRequest, SitePolicyRequest, SwitchConfigsRequest,
};
use strum::VariantNames;

use crate::http::{ApiError, ApiResult, bad_request, context::Context, route::Param};

/// A check and each later step read all of Nacos.
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(3_600);

pub(super) const SITE: Param = Param::text("site", "west", "Name of the site.").required();
pub(super) const WAIVE: Param = Param::text(
    "waive",
    "",
    "Do it despite these blockers, separated by commas.",
);
pub(super) const CLIENTS: Param = Param::boolean(
    "clients",
    "true",
    "Also find the clients of Nacos, moved services, failovers and blockers.",
);

/// Fails with status 400 and the text `rule` unless the condition holds.
fn require(holds: bool, rule: &str) -> Result<(), ApiError> {
    if holds {
        Ok(())
    } else {
        Err(bad_request(rule))
    }
}

/// Parses the comma-separated kinds of blockers that the operator accepts.
fn waived_kinds(names: &str) -> Result<Waiver, ApiError> {
    let kinds = names
        .split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty())
        .map(str::parse)
        .collect::<Result<_, _>>();
    kinds.map(Waiver::Kinds).map_err(|_| {
        bad_request(format!(
            "the blockers are {}",
            BlockerKind::VARIANTS.join(", ")
        ))
    })
}

/// The blockers that the operator accepts: all with `force`, otherwise those in `waive`.
fn waiver(asked: &BlockerWaiver) -> ApiResult<Waiver> {
    if asked.force {
        Ok(Waiver::All)
    } else {
        waived_kinds(&asked.waive)
    }
}

/// Validates how to reach the other registry: addresses, credentials and CA.
fn remote(asked: &RemoteServers) -> ApiResult<Remote> {
    let urls: Vec<String> = asked
        .urls
        .split(',')
        .map(|url| url.trim().to_owned())
        .collect();
    let login = asked
        .login
        .split_once(':')
        .map(|(user, password)| (user.to_owned(), password.to_owned()));
    require(urls.len() <= 32, "name 32 addresses at most")?;
    require(
        asked.login.is_empty() || (login.is_some() && asked.login.len() <= 1_024),
        "the login must be user:password",
    )?;
    require(
        asked.ca.len() <= 64 << 10 && !asked.ca.contains("PRIVATE KEY"),
        "the CA must be 64 KiB of certificates at most",
    )?;
    Ok(Remote {
        urls,
        login,
        ca: Some(asked.ca.clone()).filter(|ca| !ca.is_empty()),
    })
}

/// Validates the parameter `holdMillis`, and fills in its default.
fn hold(asked: Option<Millis>, default: Millis) -> ApiResult<Millis> {
    require(
        asked <= Some(86_400_000),
        "the hold time must be a day at most",
    )?;
    Ok(asked.unwrap_or(default))
}

/// Validates the settings of a migration from Nacos, and fills in the defaults.
fn migration(asked: &MigrationRequest) -> ApiResult<Migration> {
    let MigrationRequest {
        grpc_tls,
        read_only,
        overwrite,
        skip_users,
        ..
    } = *asked;
    let rate = asked.rate.unwrap_or(5_000);
    require(
        (50..=1_000_000).contains(&rate),
        "the rate must be from 50 to 1000000",
    )?;
    let hold = hold(asked.hold_millis, 45_000)?;
    Ok(Migration {
        remote: remote(&asked.remote)?,
        grpc_tls,
        rate,
        hold,
        read_only,
        overwrite,
        skip_users,
    })
}

/// Validates the site's name and the settings of its link, and fills in the defaults.
fn site_link(asked: &SiteLinkRequest) -> ApiResult<SiteLink> {
    let is_word = asked
        .site
        .bytes()
        .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    let is_name = is_word && (1..=32).contains(&asked.site.len()) && Origin::is_site(&asked.site);
    require(
        is_name,
        "a site has 1 to 32 lower-case letters, digits and hyphens, and is not called nacos or \
         kubernetes",
    )?;
    let parts: Vec<String> = asked
        .services
        .as_deref()
        .unwrap_or("*:*:*")
        .splitn(3, ':')
        .map(Into::into)
        .collect();
    let services = <[String; 3]>::try_from(parts).ok().filter(|all| {
        all.iter()
            .all(|part| !part.trim_end_matches('*').contains(['*', ',']))
    });
    let services = services.ok_or_else(|| {
        bad_request(
            "the services must be one namespace:group:service, with * only at the end of a part",
        )
    })?;
    let priority = asked.priority.unwrap_or(1);
    let hold = hold(asked.hold_millis, 30_000)?;
    let budget = asked.budget.unwrap_or(200_000);
    require(
        (1..=limits::IMPORTS).contains(&budget),
        &format!("the budget must be from 1 to {}", limits::IMPORTS),
    )?;
    Ok(SiteLink {
        remote: remote(&asked.remote)?,
        services,
        priority,
        hold,
        budget,
    })
}

/// Authorizes a change of an origin, proposes it to Raft, and answers once it is applied.
async fn propose(context: &Context, operation: OriginOperation) -> ApiResult<ChangeResponse> {
    context
        .propose(context.authorize(Proposal::Origin(operation))?)
        .await?;
    Ok(CHANGED)
}

/// `GET /roster/v1/origins`: the status of all registries from which instances are imported,
/// gathered from all nodes. With `clients` it also has their clients, failovers and blockers. Fails
/// while this node does not have all data.
pub(super) async fn list(context: &Context) -> ApiResult<Vec<OriginStatus>> {
    // A node that is catching up may not know all origins.
    context.reader()?.complete()?;
    let depth = if context.params.flag(CLIENTS.name, false)? {
        StatusDepth::Blockers
    } else {
        StatusDepth::Progress
    };
    Ok(context.api.origin_statuses(depth).await)
}

/// `POST /roster/v1/migration/check`: reads what a migration would copy from Nacos, without
/// starting one.
pub(super) async fn check(
    context: &Context,
    asked: MigrationRequest,
) -> ApiResult<SourceInventory> {
    Ok(context.api.check_migration(&migration(&asked)?).await?)
}

/// `POST /roster/v1/migration/start`: starts a migration from Nacos, or changes the settings of the
/// running one.
pub(super) async fn start(
    context: &Context,
    asked: MigrationRequest,
) -> ApiResult<MigrationStartResponse> {
    let (operation, source) = context
        .api
        .start_migration(&migration(&asked)?, &waived_kinds(&asked.waive)?)
        .await?;
    propose(context, operation).await?;
    Ok(MigrationStartResponse {
        changed: true,
        source,
    })
}

/// `POST /roster/v1/migration/switch-config`: makes Roster the side on which configs are changed,
/// or Nacos with `back`.
pub(super) async fn switch_configs(
    context: &Context,
    asked: SwitchConfigsRequest,
) -> ApiResult<ChangeResponse> {
    propose(
        context,
        context
            .api
            .switch_configs(!asked.back, &waiver(&asked.waiver)?)
            .await?,
    )
    .await
}

/// `POST /roster/v1/migration/finish`: completes the migration, unless a blocker remains.
pub(super) async fn finish(context: &Context, asked: BlockerWaiver) -> ApiResult<ChangeResponse> {
    propose(
        context,
        context.api.finish_migration(&waiver(&asked)?).await?,
    )
    .await
}

/// `POST /roster/v1/migration/abort`: gives up the migration, unless a blocker remains.
pub(super) async fn abort(context: &Context, asked: BlockerWaiver) -> ApiResult<ChangeResponse> {
    propose(
        context,
        context.api.abort_migration(&waiver(&asked)?).await?,
    )
    .await
}

/// `POST /roster/v1/sites`: links another site, whose instances are then imported, or changes its
/// link.
pub(super) async fn link(context: &Context, asked: SiteLinkRequest) -> ApiResult<ChangeResponse> {
    propose(
        context,
        context
            .api
            .link_site(&asked.site, &site_link(&asked)?, &waiver(&asked.waiver)?)
            .await?,
    )
    .await
}

/// `DELETE /roster/v1/sites`: ends the link to a site, unless a blocker remains.
pub(super) async fn unlink(context: &Context) -> ApiResult<ChangeResponse> {
    let waiver = waived_kinds(context.params.text(WAIVE.name))?;
    propose(
        context,
        context
            .api
            .unlink_site(context.params.required(SITE.name)?, &waiver)
            .await?,
    )
    .await
}

/// `POST /roster/v1/services/sites`: sets when the callers of a service get the instances of linked
/// sites. The policy is stored as a label in the service's metadata.
pub(super) async fn set_policy(
    context: &Context,
    SitePolicyRequest { service, policy }: SitePolicyRequest,
) -> ApiResult<ChangeResponse> {
    let service = context.service(&service)?;
    require(
        policy.len() <= 16 && SitePolicy::parse(&policy).is_some(),
        "the policy must be reserve, reserve:N, local or merge",
    )?;
    context.api.group.catch_up().await?;
    let mut metadata = context
        .api
        .service(&service)?
        .map(|(_, view)| view.detail().metadata)
        .unwrap_or_default();
    metadata.metadata = metadata.metadata.with(SitePolicy::LABEL, &policy);
    let update = MetadataOperation::Update {
        service: service.into_inner(),
        metadata,
    };
    context
        .propose(context.authorize(Proposal::Metadata(update))?)
        .await?;
    Ok(CHANGED)
}
