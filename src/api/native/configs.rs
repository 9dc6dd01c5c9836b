//! Configs in Roster's own API, which the console and the command line use.

use compact_str::CompactString;
use roster_auth::Authorized;
use roster_model::{
    Audience, ChangedBy, Config, ConfigAttributes, ConfigFormat, ConfigKey, ConfigOperation, Precondition, Proposal,
};
use roster_ops::configs::{compare::compare, search::ConfigFilter, syntax};
use roster_wire::proto::operator::ConfigListener;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::http::{Api, ApiError, ApiResult, bad_request, context::Context, json_response};

/// The JSON form of one version of a config, without its content.
fn version(Config { key, audience, md5, revision, attributes, changed, content, .. }: &Config) -> Value {
    let clients = match audience {
        Audience::All => "",
        Audience::Beta(clients) | Audience::Tag(clients) => clients,
    };
    json!({
        "namespace": key.namespace,
        "group": key.group,
        "dataId": key.id,
        "gray": audience.gray_name(),
        "grayClients": clients,
        "format": attributes.format.name(),
        "description": attributes.description.as_deref().unwrap_or_default(),
        "app": attributes.app.as_deref().unwrap_or_default(),
        "tags": attributes.tags.as_deref().unwrap_or_default(),
        "md5": md5,
        "revision": revision,
        "bytes": content.len(),
        "changedAt": changed.at,
        "user": changed.user,
        "address": changed.address,
        "author": changed.author,
        "message": changed.message,
    })
}

/// Finds the version of a config with this `revision`. Without a revision, finds the current one, or that of the gray
/// release `gray` unless that is empty. Fails with status 404 if there is none.
fn find(api: &Api, key: &Authorized<ConfigKey>, gray: &str, revision: Option<u64>) -> Result<Config, ApiError> {
    let (found, what) = match revision {
        None if gray.is_empty() => (api.config(key, gray)?, String::new()),
        None => (api.config(key, gray)?, format!(" with the gray release {gray}")),
        Some(revision) => {
            let found =
                api.versions(key)?.into_iter().map(|(config, _)| config).find(|config| config.revision == revision);
            (found, format!(" with revision {revision}"))
        }
    };
    found.ok_or_else(|| ApiError::not_found(format!("there is no config {key}{what}")))
}

/// `GET /roster/v1/configs`: lists the configs that match the filters and that the user may read, without their
/// contents. The namespace `*` stands for all namespaces.
pub(crate) async fn list(context: &Context) -> ApiResult {
    let Context { api, params, .. } = context;
    let [group, id, app, tags, formats, content] =
        ["group", "dataId", "app", "tags", "format", "text"].map(|name| params.text(name).trim().into());
    let all = match params.text("namespace") {
        "*" => ConfigFilter { namespace: "*".into(), ..ConfigFilter::default() },
        namespace => ConfigFilter::all_of(namespace).map_err(bad_request)?,
    };
    let words = params.text("words").split_whitespace().map(str::to_lowercase).collect();
    let principal = context.authorize_each();
    let filter = ConfigFilter { words, group, id, app, tags, formats, content, ..all };
    let (_, found) = api.find_configs(&principal, filter, 0..params.number("limit")?.unwrap_or(usize::MAX)).await?;
    Ok(api.work_on_configs(&principal, move || json_response(&found.iter().map(version).collect())).await?)
}

/// `GET /roster/v1/configs/content`: returns a config, a gray release or a former version.
pub(crate) async fn get(context: &Context) -> ApiResult {
    let Context { api, params, .. } = context;
    let config = find(api, &context.config()?, params.text("gray"), params.number("revision")?)?;
    let mut shown = version(&config);
    shown["content"] = config.content.text().into();
    Ok(json_response(&shown))
}

/// `GET /roster/v1/configs/versions`: lists the versions of a config and of its gray releases, the newest first.
pub(crate) async fn history(context: &Context) -> ApiResult {
    let all = context.api.versions(&context.config()?)?;
    let shown = all.iter().map(|(config, end)| {
        let mut shown = version(config);
        shown["current"] = end.is_none().into();
        if let Some(end) = end.as_ref().filter(|end| end.is_removal) {
            let ChangedBy { at, user, address, author, message } = &end.by;
            shown["removed"] =
                json!({"at": at, "user": user, "address": address, "author": author, "message": message});
        }
        shown
    });
    Ok(json_response(&shown.collect()))
}

/// `GET /roster/v1/configs/listeners`: lists the clients on all nodes that listen to a config. Clients that lack the
/// content that they should have come first.
pub(crate) async fn listeners(context: &Context) -> ApiResult {
    let mut all = context.api.config_listeners(&context.config()?).await?;
    all.entries.sort_by(|(_, (a, is_a)), (_, (b, is_b))| (is_a, &a.address).cmp(&(is_b, &b.address)));
    let shown = all.entries.into_iter().map(
        |(node, (ConfigListener { address, tag, agent, app, md5, answered, .. }, current))| {
            json!({"address": address, "tag": tag, "agent": agent, "app": app, "md5": md5,
            "current": current, "answered": answered, "node": node})
        },
    );
    Ok(json_response(&json!({"listeners": shown.collect::<Value>(), "silentNodes": all.silent, "downNodes": all.down})))
}

/// A change of a config.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ConfigChangeBody {
    content: String,
    format: String,
    description: Option<CompactString>,
    app: Option<CompactString>,
    tags: Option<CompactString>,
    beta_ips: String,
    tag: String,
    skip_check: bool,
    expected_md5: Option<CompactString>,
    message: CompactString,
    /// The version to restore.
    revision: Option<u64>,
    /// The gray release to promote.
    gray: String,
}

/// The compare-and-set condition for `expectedMd5`. Without an MD5 the change is unconditional.
fn precondition(md5: Option<impl Into<CompactString>>) -> Precondition {
    md5.map_or(Precondition::None, |md5| Precondition::Md5(md5.into()))
}

impl Context {
    /// Parses a request to change a config: its authorized key, the JSON body, and the author with the message for the
    /// history.
    fn config_change(&self) -> Result<(Authorized<ConfigKey>, ConfigChangeBody, ChangedBy), ApiError> {
        let key = self.config()?;
        let change = self.body::<ConfigChangeBody>()?;
        let by = ChangedBy { message: change.message.clone(), ..self.principal.author() };
        Ok((key, change, by))
    }

    /// Proposes a change of the authorized config to Raft, and waits until it is applied.
    async fn change_config(&self, key: &Authorized<ConfigKey>, operation: ConfigOperation) -> Result<(), ApiError> {
        Ok(self.propose(key.clone().map(|_| Proposal::Config(operation))).await.map(drop)?)
    }
}

/// `POST /roster/v1/configs/content`: sets the content of a config, or starts a gray release. Attributes that it does
/// not name stay. Invalid syntax is refused unless `skipCheck` is set, and `expectedMd5` makes the change a
/// compare-and-set.
pub(crate) async fn publish(context: &Context) -> ApiResult {
    let (key, change, by) = context.config_change()?;
    let ConfigChangeBody { content, description, app, tags, skip_check, .. } = change;
    let audience = Audience::new(&change.beta_ips, &change.tag).map_err(bad_request)?;
    let is_address = |text: &str| text.trim().parse::<std::net::IpAddr>().is_ok();
    if !change.beta_ips.is_empty() && !change.beta_ips.split(',').all(is_address) {
        return Err(bad_request("betaIps are IP addresses, separated by commas"));
    } else if !change.tag.is_empty() && audience == Audience::All {
        return Err(bad_request("the tag is blank"));
    }
    let known = context.api.config(&key, "")?.map(|known| known.attributes).unwrap_or_default();
    let usual = known.format.or(ConfigFormat::of_file(&key.id));
    let names = ConfigFormat::ALL.map(ConfigFormat::name).join(", ");
    let format = if change.format.is_empty() { Some(usual) } else { ConfigFormat::named(&change.format) };
    let format = format.ok_or_else(|| bad_request(format!("format must be one of {names}")))?;
    let description = description.or(known.description).filter(|text| !text.is_empty());
    let attributes = ConfigAttributes { format, description, app, tags, data_key: None, ..known };
    let named = ConfigKey::clone(&key);
    let check = move || {
        let checked = if skip_check { Ok(()) } else { syntax::check(format, &content) };
        checked.map(|()| Config { audience, ..Config::new(named, &content, attributes, by) })
    };
    let config = context.api.work_on_configs(&context.principal, check).await?.map_err(bad_request)?;
    config.check().map_err(bad_request)?;
    let published = json!({"published": key.to_string(), "gray": config.audience.gray_name(), "md5": config.md5});
    context.change_config(&key, ConfigOperation::publish(config).expecting(precondition(change.expected_md5))).await?;
    Ok(json_response(&published))
}

/// `POST /roster/v1/configs/compare`: how a draft differs from a config, and the MD5 that the config has now.
pub(crate) async fn compare_draft(context: &Context) -> ApiResult {
    let (key, change, _) = context.config_change()?;
    let (md5, content) = context.api.config(&key, "")?.map(|config| (config.md5, config.content)).unzip();
    let compare = move || compare(&content.map(|content| content.text()).unwrap_or_default(), &change.content);
    let lines = context.api.work_on_configs(&context.principal, compare).await?;
    Ok(json_response(&json!({"md5": md5.unwrap_or_default(), "lines": lines})))
}

/// `POST /roster/v1/configs/restore`: makes a former version the current one. The config may have been removed
/// meanwhile. A version of a gray release is refused.
pub(crate) async fn restore(context: &Context) -> ApiResult {
    let (key, change, changed) = context.config_change()?;
    let revision = change.revision.ok_or_else(|| bad_request("revision is missing"))?;
    let mut former = find(&context.api, &key, "", Some(revision))?;
    if former.audience != Audience::All {
        return Err(bad_request(format!("revision {revision} is of a gray release; start a new one with its content")));
    }
    // Without a value, these would stay as they are now.
    former.attributes.app.get_or_insert_default();
    former.attributes.tags.get_or_insert_default();
    context.change_config(&key, ConfigOperation::publish(Config { changed, ..former })).await?;
    Ok(json_response(&json!({"restored": key.to_string(), "revision": revision})))
}

/// `POST /roster/v1/configs/promote`: makes a gray release the content for all clients. It first publishes and then
/// stops the gray release, so the clients of that release never get the old content.
pub(crate) async fn promote(context: &Context) -> ApiResult {
    let (key, change, by) = context.config_change()?;
    if change.gray.is_empty() {
        return Err(bad_request("gray is missing"));
    }
    context.api.group.catch_up().await?;
    let gray = find(&context.api, &key, &change.gray, None)?;
    let md5 = gray.md5.clone();
    if change.expected_md5.is_some_and(|expected| expected != md5) {
        return Err(ApiError(
            axum::http::StatusCode::CONFLICT,
            "the gray release has changed; look at it again".into(),
        ));
    }
    let known = context.api.config(&key, "")?.map_or_else(|| gray.attributes.clone(), |known| known.attributes);
    let ConfigAttributes { format, description, app, tags, data_key, .. } = gray.attributes;
    let format = format.or(known.format);
    let description = description.or(known.description);
    let attributes = ConfigAttributes { format, description, app, tags, data_key, ..known };
    let promoted = Config { audience: Audience::All, attributes, changed: by.clone(), ..gray };
    context.change_config(&key, ConfigOperation::publish(promoted)).await?;
    let stop = ConfigOperation::remove(ConfigKey::clone(&key), &change.gray, by);
    context.change_config(&key, stop.expecting(Precondition::Md5OrAbsent(md5.clone()))).await?;
    Ok(json_response(&json!({"published": key.to_string(), "md5": md5})))
}

/// `DELETE /roster/v1/configs/content`: removes a config, or only stops the gray release in `gray`. The history of
/// versions stays. A missing config is answered with `removed: false`. `expectedMd5` makes the change a
/// compare-and-set.
pub(crate) async fn remove(context: &Context) -> ApiResult {
    let Context { api, params, .. } = context;
    let key = context.config()?;
    let gray = params.text("gray");
    let by = ChangedBy { message: params.text("message").into(), ..context.principal.author() };
    api.group.catch_up().await?;
    let is_meant = |config: &Config| gray.is_empty() || config.audience.gray_name() == gray;
    let existed = api.versions(&key)?.iter().any(|(config, end)| end.is_none() && is_meant(config));
    let remove = ConfigOperation::remove(ConfigKey::clone(&key), gray, by);
    context.change_config(&key, remove.expecting(precondition(params.get("expectedMd5")))).await?;
    Ok(json_response(&json!({"removed": existed})))
}
