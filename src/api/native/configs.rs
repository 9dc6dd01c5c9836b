//! Configs in Roster's own API, which the command line uses: also their former versions.

use compact_str::CompactString;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    api::http::{Api, ApiError, ApiResult, bad_request, context::Context, json_response},
    auth::Authorized,
    model::{Config, ConfigKey, ConfigOperation, FormerConfig, Proposal},
    ops::reads::ConfigSearch,
};

/// A version of a config, without its content.
fn version(Config { key, format, md5, revision, changed, content }: &Config) -> Value {
    json!({
        "namespace": key.namespace,
        "group": key.group,
        "dataId": key.id,
        "format": format,
        "md5": md5,
        "revision": revision,
        "bytes": content.len(),
        "changedAt": changed.at,
        "user": changed.user,
        "address": changed.address,
    })
}

fn find(api: &Api, key: &Authorized<ConfigKey>, revision: Option<u64>) -> Result<Config, ApiError> {
    let found = match revision {
        None => api.config(key)?,
        Some(revision) => {
            api.versions(key)?.into_iter().map(|version| version.config).find(|config| config.revision == revision)
        }
    };
    let what = revision.map_or_else(String::new, |revision| format!(" with revision {revision}"));
    found.ok_or_else(|| ApiError::not_found(format!("there is no config {key}{what}")))
}

/// `GET /roster/v1/configs?namespace=&group=&dataId=`: lists configs. `*` in a name stands for any text, and an empty name
/// for all.
pub(crate) async fn list(context: &Context) -> ApiResult {
    let Context { api, params, .. } = context;
    let search = ConfigSearch::new(params.text("namespace"), params.text("group"), params.text("dataId"));
    let (_, found) = api.configs(&context.authorize(search.map_err(bad_request)?)?, 0..usize::MAX)?;
    Ok(json_response(&found.map(|config| version(&config)).collect()))
}

/// `GET /roster/v1/configs/content?namespace=&group=&dataId=&revision=`: returns a config, or a version of it.
pub(crate) async fn get(context: &Context) -> ApiResult {
    let Context { api, params, .. } = context;
    let revision = params.number("revision")?;
    let config = find(api, &context.config()?, revision)?;
    let mut shown = version(&config);
    shown["content"] = config.content.into();
    Ok(json_response(&shown))
}

/// `GET /roster/v1/configs/versions?namespace=&group=&dataId=`: lists the versions of a config, the newest first.
pub(crate) async fn history(context: &Context) -> ApiResult {
    let key = context.config()?;
    let all = context.api.versions(&key)?;
    let shown = all.iter().map(|FormerConfig { config, ended, removed }| {
        let mut shown = version(config);
        if *removed {
            shown["removed"] = json!(ended);
        }
        shown
    });
    Ok(json_response(&shown.collect()))
}

/// A change of a config.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ConfigChangeBody {
    content: Option<String>,
    #[serde(default)]
    format: String,
    expected_md5: Option<CompactString>,
    /// The version to restore.
    revision: Option<u64>,
}

/// `POST /roster/v1/configs/content`: sets the content of a config, if it has the MD5 `expectedMd5` or does not exist.
pub(crate) async fn publish(context: &Context) -> ApiResult {
    let change: ConfigChangeBody = context.body()?;
    let key = context.config()?;
    let content =
        change.content.filter(|content| !content.is_empty()).ok_or_else(|| bad_request("content is missing"))?;
    let config = Box::new(Config::new(ConfigKey::clone(&key), &change.format, content, context.principal.author()));
    let (published, expected) = (json!({"published": key.to_string(), "md5": config.md5}), change.expected_md5);
    context.propose(key.map(|_| Proposal::Config(ConfigOperation::Publish { config, expected }))).await?;
    Ok(json_response(&published))
}

/// `POST /roster/v1/configs/restore`: gives a config the content that it had at `revision`. It may be removed meanwhile.
pub(crate) async fn restore(context: &Context) -> ApiResult {
    let Context { api, .. } = context;
    let change: ConfigChangeBody = context.body()?;
    let key = context.config()?;
    let revision = change.revision.ok_or_else(|| bad_request("revision is missing"))?;
    let former = find(api, &key, Some(revision))?;
    let config = Box::new(Config { changed: context.principal.author(), ..former });
    let restored = json!({"restored": key.to_string(), "revision": revision});
    context.propose(key.map(|_| Proposal::Config(ConfigOperation::Publish { config, expected: None }))).await?;
    Ok(json_response(&restored))
}

/// `DELETE /roster/v1/configs/content?namespace=&group=&dataId=`: removes a config. Its versions stay.
pub(crate) async fn remove(context: &Context) -> ApiResult {
    let key = context.config()?;
    let (existed, by) = (context.api.config(&key)?.is_some(), context.principal.author());
    context.propose(key.map(|key| Proposal::Config(ConfigOperation::Remove { key, by }))).await?;
    Ok(json_response(&json!({"removed": existed})))
}
