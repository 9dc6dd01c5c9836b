//! `/roster/v1/origins`, `/migration/…` and `/sites`: other registries whose instances this cluster imports.

use std::time::Duration;

use axum::http::StatusCode;
use roster_bridge::{blocker::BlockerKind, remote::BridgeError};
use roster_model::{
    MetadataOperation, Migration, Millis, Origin, OriginOperation, Proposal, Remote, SiteLink, SitePolicy, limits,
};
use roster_ops::origins::{StatusDepth, Waiver};
use serde::Deserialize;
use serde_json::json;
use strum::VariantNames;

use crate::http::{ApiError, ApiResult, bad_request, context::Context, json_response, route::Param};

/// A check and each later step read all of Nacos.
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(3_600);

const URLS: Param =
    Param::text("urls", "http://127.0.0.1:1", "Main addresses of the servers, separated by commas.").required();
const LOGIN: Param = Param::text("login", "", "`user:password` for these servers.");
const CA: Param = Param::text("ca", "", "The CA of their certificates, as PEM. Default: those that the nodes trust.");
pub(super) const MIGRATION: [Param; 10] = [
    WAIVE,
    URLS,
    LOGIN,
    CA,
    Param::boolean("grpcTls", "false", "Whether the gRPC ports use TLS. Default: if the addresses do."),
    Param::integer("rate", "5000", "The most requests per second to Nacos, 50 or more. Default: 5000."),
    Param::integer(
        "holdMillis",
        "45000",
        "How long instances stay that Nacos lacks after a new connection. Default: 45000.",
    ),
    Param::boolean("readOnly", "false", "Never write to Nacos."),
    Param::boolean("overwrite", "false", "Replace values that are different in Roster."),
    Param::boolean("skipUsers", "false", "Leave out users, roles and permissions."),
];
pub(super) const SITE: Param = Param::text("site", "west", "Name of the site.").required();
pub(super) const FORCE: Param = Param::boolean("force", "false", "Do it although a check fails.");
pub(super) const WAIVE: Param = Param::text("waive", "", "Do it despite these blockers, separated by commas.");
pub(super) const LINK: [Param; 10] = [
    WAIVE,
    SITE,
    URLS,
    LOGIN,
    CA,
    FORCE,
    Param::text("services", "prod:*:*", "`namespace:group:service`. Each part may end with `*`. Default: all."),
    Param::integer("priority", "1", "The standby site with the lowest number is used first. Default: 1."),
    Param::integer(
        "holdMillis",
        "30000",
        "How long callers stay at this site after a better one is back. Default: 30000.",
    ),
    Param::integer("budget", "200000", "The most instances. One counts once for each KiB. Default: 200000."),
];
pub(super) const BACK: Param = Param::boolean("back", "false", "Configs are changed in Nacos again.");
pub(super) const CLIENTS: Param =
    Param::boolean("clients", "true", "Also find the clients of Nacos, failovers and blockers.");
pub(super) const POLICY: Param =
    Param::text("policy", "reserve", "`reserve`, `reserve:N`, `local` or `merge`.").required();

impl From<BridgeError> for ApiError {
    fn from(error: BridgeError) -> Self {
        match error {
            BridgeError::Group(error) => error.into(),
            BridgeError::Invalid(why) => Self(StatusCode::CONFLICT, why),
            error => Self(StatusCode::FAILED_DEPENDENCY, error.to_string()),
        }
    }
}

/// The parameters of all these operations. The route says which of them one may have.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct OriginBody {
    site: String,
    urls: String,
    login: String,
    ca: String,
    grpc_tls: Option<bool>,
    rate: Option<u32>,
    hold_millis: Option<Millis>,
    read_only: bool,
    overwrite: bool,
    skip_users: bool,
    services: Option<String>,
    priority: Option<u32>,
    budget: Option<usize>,
    force: bool,
    waive: String,
    back: bool,
    policy: String,
}

/// Fails with status 400 and the text `rule` unless the condition holds.
fn require(holds: bool, rule: &str) -> Result<(), ApiError> {
    if holds { Ok(()) } else { Err(bad_request(rule)) }
}

/// Parses the comma-separated kinds of blockers that the operator accepts.
fn waived_kinds(names: &str) -> Result<Waiver, ApiError> {
    let kinds =
        names.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::parse).collect::<Result<_, _>>();
    kinds.map(Waiver::Kinds).map_err(|_| bad_request(format!("the blockers are {}", BlockerKind::VARIANTS.join(", "))))
}

impl OriginBody {
    /// The blockers that the operator accepts: all with `force`, otherwise those in `waive`.
    fn waiver(&self) -> Result<Waiver, ApiError> {
        if self.force { Ok(Waiver::All) } else { waived_kinds(&self.waive) }
    }

    /// Validates and returns how to reach the other registry: addresses, credentials and CA. Also checks `holdMillis`.
    fn remote(&self) -> Result<Remote, ApiError> {
        let urls: Vec<String> = self.urls.split(',').map(|url| url.trim().to_owned()).collect();
        let login = self.login.split_once(':').map(|(user, password)| (user.to_owned(), password.to_owned()));
        require(urls.len() <= 32, "name 32 addresses at most")?;
        require(
            self.login.is_empty() || (login.is_some() && self.login.len() <= 1_024),
            "the login must be user:password",
        )?;
        require(
            self.ca.len() <= 64 << 10 && !self.ca.contains("PRIVATE KEY"),
            "the CA must be 64 KiB of certificates at most",
        )?;
        require(self.hold_millis <= Some(86_400_000), "the hold time must be a day at most")?;
        Ok(Remote { urls, login, ca: Some(self.ca.clone()).filter(|ca| !ca.is_empty()) })
    }

    /// Validates the settings of a migration from Nacos, and fills in the defaults.
    fn migration(&self) -> Result<Migration, ApiError> {
        let Self { grpc_tls, read_only, overwrite, skip_users, .. } = *self;
        let rate = self.rate.unwrap_or(5_000);
        let hold = self.hold_millis.unwrap_or(45_000);
        require((50..=1_000_000).contains(&rate), "the rate must be from 50 to 1000000")?;
        Ok(Migration { remote: self.remote()?, grpc_tls, rate, hold, read_only, overwrite, skip_users })
    }

    /// Validates the site's name and the settings of its link, and fills in the defaults.
    fn link(&self) -> Result<SiteLink, ApiError> {
        let is_word = self.site.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
        let is_name = is_word && (1..=32).contains(&self.site.len()) && Origin::is_site(&self.site);
        require(
            is_name,
            "a site has 1 to 32 lower-case letters, digits and hyphens, and is not called nacos or kubernetes",
        )?;
        let parts: Vec<String> = self.services.as_deref().unwrap_or("*:*:*").splitn(3, ':').map(Into::into).collect();
        let services = <[String; 3]>::try_from(parts)
            .ok()
            .filter(|all| all.iter().all(|part| !part.trim_end_matches('*').contains(['*', ','])));
        let services = services.ok_or_else(|| {
            bad_request("the services must be one namespace:group:service, with * only at the end of a part")
        })?;
        let priority = self.priority.unwrap_or(1);
        let hold = self.hold_millis.unwrap_or(30_000);
        let budget = self.budget.unwrap_or(200_000);
        require((1..=limits::IMPORTS).contains(&budget), &format!("the budget must be from 1 to {}", limits::IMPORTS))?;
        Ok(SiteLink { remote: self.remote()?, services, priority, hold, budget })
    }
}

/// Authorizes a change of an origin, proposes it to Raft, and answers once it is applied.
async fn propose(context: &Context, operation: OriginOperation) -> ApiResult {
    context.propose(context.authorize(Proposal::Origin(operation))?).await?;
    Ok(json_response(&json!({"changed": true})))
}

/// `GET /roster/v1/origins`: the status of all registries from which instances are imported, gathered from all nodes.
/// With `clients` it also has their clients, failovers and blockers. Fails while this node does not have all data.
pub(super) async fn list(context: &Context) -> ApiResult {
    // A node that is catching up may not know all origins.
    context.reader()?.complete()?;
    let depth = if context.params.flag(CLIENTS.name, false)? { StatusDepth::Blockers } else { StatusDepth::Progress };
    Ok(json_response(&json!(context.api.origin_statuses(depth).await)))
}

/// `POST /roster/v1/migration/check`: reads what a migration would copy from Nacos, without starting one.
pub(super) async fn check(context: &Context) -> ApiResult {
    Ok(json_response(&json!(context.api.check_migration(&context.body::<OriginBody>()?.migration()?).await?)))
}

/// `POST /roster/v1/migration/start`: starts a migration from Nacos, or changes the settings of the running one.
pub(super) async fn start(context: &Context) -> ApiResult {
    let body: OriginBody = context.body()?;
    let (operation, source) = context.api.start_migration(&body.migration()?, &body.waiver()?).await?;
    propose(context, operation).await?;
    Ok(json_response(&json!({"changed": true, "source": source})))
}

/// `POST /roster/v1/migration/switch-config`: makes Roster the side on which configs are changed, or Nacos with `back`.
pub(super) async fn switch_configs(context: &Context) -> ApiResult {
    let body: OriginBody = context.body()?;
    propose(context, context.api.switch_configs(!body.back, &body.waiver()?).await?).await
}

/// `POST /roster/v1/migration/finish`: completes the migration, unless a blocker remains.
pub(super) async fn finish(context: &Context) -> ApiResult {
    propose(context, context.api.finish_migration(&context.body::<OriginBody>()?.waiver()?).await?).await
}

/// `POST /roster/v1/migration/abort`: gives up the migration, unless a blocker remains.
pub(super) async fn abort(context: &Context) -> ApiResult {
    propose(context, context.api.abort_migration(&context.body::<OriginBody>()?.waiver()?).await?).await
}

/// `POST /roster/v1/sites`: links another site, whose instances are then imported, or changes its link.
pub(super) async fn link(context: &Context) -> ApiResult {
    let body: OriginBody = context.body()?;
    propose(context, context.api.link_site(&body.site, &body.link()?, &body.waiver()?).await?).await
}

/// `DELETE /roster/v1/sites`: ends the link to a site, unless a blocker remains.
pub(super) async fn unlink(context: &Context) -> ApiResult {
    let waiver = waived_kinds(context.params.text(WAIVE.name))?;
    propose(context, context.api.unlink_site(context.params.required(SITE.name)?, &waiver).await?).await
}

/// `POST /roster/v1/services/sites`: sets when the callers of a service get the instances of linked sites. The policy
/// is stored as a label in the service's metadata.
pub(super) async fn set_policy(context: &Context) -> ApiResult {
    let service = context.service()?;
    let OriginBody { policy, .. } = context.body()?;
    require(
        policy.len() <= 16 && SitePolicy::parse(&policy).is_some(),
        "the policy must be reserve, reserve:N, local or merge",
    )?;
    context.api.group.catch_up().await?;
    let mut metadata = context.api.service(&service)?.map(|(_, view)| view.detail().metadata).unwrap_or_default();
    metadata.metadata = metadata.metadata.with(SitePolicy::LABEL, &policy);
    let update = MetadataOperation::Update { service: service.into_inner(), metadata };
    context.propose(context.authorize(Proposal::Metadata(update))?).await?;
    Ok(json_response(&json!({"changed": true})))
}
