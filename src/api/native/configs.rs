//! Configs in Roster's own API, which the console and the command line use.

use compact_str::CompactString;
use roster_auth::Authorized;
use roster_model::{
    Audience, ChangedBy, Config, ConfigAttributes, ConfigError, ConfigFormat, ConfigKey,
    ConfigOperation, Precondition, Proposal,
};
use roster_ops::configs::{compare::compare, search::ConfigFilter, syntax};
use roster_schema::{
    CompareRequest, ConfigDocument, ConfigListenerList, ConfigRemoval, ConfigVersion,
    DraftComparison, ErrorCode, HistoricalVersion, PromoteRequest, PublishRequest, PublishResponse,
    RemoveConfigResponse, RestoreConfigRequest, RestoreConfigResponse,
};

use crate::{
    http::{Api, ApiError, ApiResult, bad_request, context::Context},
    native::{EncodedJson, not_blank},
};

/// Finds the version of a config with this `revision`. Without a revision, finds the current one,
/// or that of the gray release `gray` unless that is empty. Fails with status 404 if there is none.
pub(super) fn find(
    api: &Api,
    key: &Authorized<ConfigKey>,
    gray: &str,
    revision: Option<u64>,
) -> ApiResult<Config> {
    let missing = |code| ApiError::not_found(code).with("config", key);
    match revision {
        None if gray.is_empty() => api
            .config(key, gray)?
            .ok_or_else(|| missing(ErrorCode::ConfigNotFound)),
        None => api
            .config(key, gray)?
            .ok_or_else(|| missing(ErrorCode::GrayReleaseNotFound).with("gray", gray)),
        Some(revision) => {
            let found = api
                .versions(key)?
                .into_iter()
                .map(|(config, _)| config)
                .find(|config| config.revision == revision);
            found.ok_or_else(|| missing(ErrorCode::RevisionNotFound).with("revision", revision))
        }
    }
}

/// `GET /roster/v1/configs`: lists the configs that match the filters and that the user may read,
/// without their contents. The namespace `*` stands for all namespaces.
pub(crate) async fn list(context: &Context) -> ApiResult<EncodedJson<Vec<ConfigVersion>>> {
    let Context { api, params, .. } = context;
    let [group, id, app, tags, formats, content] =
        ["group", "dataId", "app", "tags", "format", "text"]
            .map(|name| params.text(name).trim().into());
    let all = match params.text("namespace") {
        "*" => ConfigFilter {
            namespace: "*".into(),
            ..ConfigFilter::default()
        },
        namespace => ConfigFilter::all_of(namespace)?,
    };
    let words = params
        .text("words")
        .split_whitespace()
        .map(str::to_lowercase)
        .collect();
    let principal = context.authorize_each();
    let filter = ConfigFilter {
        words,
        group,
        id,
        app,
        tags,
        formats,
        content,
        ..all
    };
    let (_, found) = api
        .find_configs(
            &principal,
            filter,
            0..params.number("limit")?.unwrap_or(usize::MAX),
        )
        .await?;
    Ok(api
        .work_on_configs(&principal, move || {
            EncodedJson::of(&found.iter().map(Into::into).collect())
        })
        .await?)
}

/// `GET /roster/v1/configs/content`: returns a config, a gray release or a former version.
pub(crate) async fn get(context: &Context) -> ApiResult<ConfigDocument> {
    let Context { api, params, .. } = context;
    let config = find(
        api,
        &context.config_in_query()?,
        params.text("gray"),
        params.number("revision")?,
    )?;
    Ok(ConfigDocument {
        version: (&config).into(),
        content: config.content.text(),
    })
}

/// `GET /roster/v1/configs/versions`: lists the versions of a config and of its gray releases, the
/// newest first.
pub(crate) async fn history(context: &Context) -> ApiResult<Vec<HistoricalVersion>> {
    let all = context.api.versions(&context.config_in_query()?)?;
    let versions = all.into_iter().map(|(config, end)| HistoricalVersion {
        version: (&config).into(),
        current: end.is_none(),
        removed: end.filter(|end| end.is_removal).map(|end| ConfigRemoval {
            at: end.by.at,
            by: (&end.by).into(),
        }),
    });
    Ok(versions.collect())
}

/// `GET /roster/v1/configs/listeners`: lists the clients on all nodes that listen to a config.
/// Clients that lack the content that they should have come first.
pub(crate) async fn listeners(context: &Context) -> ApiResult<ConfigListenerList> {
    Ok(context
        .api
        .config_listeners(&context.config_in_query()?)
        .await?)
}

/// The compare-and-set condition for `expectedMd5`. Without an MD5 the change is unconditional.
fn precondition(md5: Option<impl Into<CompactString>>) -> Precondition {
    md5.map_or(Precondition::None, |md5| Precondition::Md5(md5.into()))
}

/// The format of a new content of a config: the one called `name`. For an empty name it is the
/// `known` format of the config, or else that of its extension.
fn chosen_format(name: &str, known: ConfigFormat, key: &ConfigKey) -> ApiResult<ConfigFormat> {
    if name.is_empty() {
        return Ok(known.or(ConfigFormat::of_file(&key.id)));
    }
    ConfigFormat::named(name).ok_or_else(|| {
        bad_request(format!(
            "format must be one of {}",
            ConfigFormat::ALL.map(ConfigFormat::name).join(", ")
        ))
    })
}

impl Context {
    /// The sender as the author of a change, with `message` as the reason for the history.
    fn author(&self, message: CompactString) -> ChangedBy {
        ChangedBy {
            message,
            ..self.principal.author()
        }
    }

    /// Proposes a change of the authorized config to Raft, and waits until it is applied.
    async fn change_config(
        &self,
        key: &Authorized<ConfigKey>,
        operation: ConfigOperation,
    ) -> Result<(), ApiError> {
        Ok(self
            .propose(key.clone().map(|_| Proposal::Config(operation)))
            .await
            .map(drop)?)
    }
}

/// `POST /roster/v1/configs/content`: sets the content of a config, or starts a gray release.
/// Attributes that it does not name stay. Invalid syntax is refused unless `skipCheck` is set, and
/// `expectedMd5` makes the change a compare-and-set.
pub(crate) async fn publish(
    context: &Context,
    change: PublishRequest,
) -> ApiResult<PublishResponse> {
    let key = context.config(&change.config)?;
    let by = context.author(change.message);
    let PublishRequest {
        content,
        description,
        app,
        tags,
        skip_check,
        ..
    } = change;
    let audience = Audience::new(&change.beta_ips, &change.tag).map_err(bad_request)?;
    let is_address = |text: &str| text.trim().parse::<std::net::IpAddr>().is_ok();
    if !change.beta_ips.is_empty() && !change.beta_ips.split(',').all(is_address) {
        return Err(bad_request("betaIps are IP addresses, separated by commas"));
    } else if !change.tag.is_empty() && audience == Audience::All {
        return Err(bad_request("the tag is blank"));
    }
    let known = context
        .api
        .config(&key, "")?
        .map(|known| known.attributes)
        .unwrap_or_default();
    let format = chosen_format(&change.format, known.format, &key)?;
    let description = description
        .or(known.description)
        .filter(|text| !text.is_empty());
    let attributes = ConfigAttributes {
        format,
        description,
        app,
        tags,
        data_key: None,
        ..known
    };
    let named = ConfigKey::clone(&key);
    let check = move || {
        let checked = if skip_check {
            Ok(())
        } else {
            syntax::check(format, &content)
        };
        checked.map(|()| Config {
            audience,
            ..Config::new(named, &content, attributes, by)
        })
    };
    let config = context
        .api
        .work_on_configs(&context.principal, check)
        .await??;
    config.check()?;
    let published = PublishResponse {
        published: key.to_string(),
        gray: config.audience.gray_name(),
        md5: config.md5.clone(),
    };
    context
        .change_config(
            &key,
            ConfigOperation::publish(config).expecting(precondition(change.expected_md5)),
        )
        .await?;
    Ok(published)
}

/// `POST /roster/v1/configs/compare`: how a draft differs from the current version of a config, and
/// whether its syntax is valid.
pub(crate) async fn compare_draft(
    context: &Context,
    draft: CompareRequest,
) -> ApiResult<EncodedJson<DraftComparison>> {
    let key = context.config(&draft.config)?;
    let current = context.api.config(&key, "")?;
    let known = current
        .as_ref()
        .map(|config| config.attributes.format)
        .unwrap_or_default();
    let format = chosen_format(&draft.format, known, &key)?;
    let work = move || {
        let before = current
            .as_ref()
            .map(|config| config.content.text())
            .unwrap_or_default();
        EncodedJson::of(&DraftComparison {
            revision: current.as_ref().map(|config| config.revision),
            md5: current.map(|config| config.md5).unwrap_or_default(),
            diff: compare(&before, &draft.content),
            syntax_error: syntax::check(format, &draft.content).err(),
        })
    };
    Ok(context
        .api
        .work_on_configs(&context.principal, work)
        .await?)
}

/// `POST /roster/v1/configs/restore`: makes a former version the current one. The config may have
/// been removed meanwhile. A version of a gray release is refused.
pub(crate) async fn restore(
    context: &Context,
    asked: RestoreConfigRequest,
) -> ApiResult<RestoreConfigResponse> {
    let RestoreConfigRequest {
        config,
        revision,
        expected_md5,
        message,
    } = asked;
    let key = context.config(&config)?;
    let mut former = find(&context.api, &key, "", Some(revision))?;
    if former.audience != Audience::All {
        return Err(bad_request(format!(
            "revision {revision} is of a gray release; start a new one with its content"
        )));
    }
    // Without a value, these would stay as they are now.
    former.attributes.app.get_or_insert_default();
    former.attributes.tags.get_or_insert_default();
    let publish = ConfigOperation::publish(Config {
        changed: context.author(message),
        ..former
    });
    context
        .change_config(&key, publish.expecting(precondition(expected_md5)))
        .await?;
    Ok(RestoreConfigResponse {
        restored: key.to_string(),
        revision,
    })
}

/// `POST /roster/v1/configs/promote`: makes a gray release the content for all clients. It first
/// publishes and then stops the gray release, so the clients of that release never get the old
/// content.
pub(crate) async fn promote(
    context: &Context,
    change: PromoteRequest,
) -> ApiResult<PublishResponse> {
    let key = context.config(&change.config)?;
    let by = context.author(change.message);
    not_blank("gray", &change.gray)?;
    context.api.group.catch_up().await?;
    let gray = find(&context.api, &key, &change.gray, None)?;
    let md5 = gray.md5.clone();
    if change.expected_md5.is_some_and(|expected| expected != md5) {
        return Err(ConfigError::Changed(key.into_inner()).into());
    }
    let known = context
        .api
        .config(&key, "")?
        .map_or_else(|| gray.attributes.clone(), |known| known.attributes);
    let ConfigAttributes {
        format,
        description,
        app,
        tags,
        data_key,
        ..
    } = gray.attributes;
    let format = format.or(known.format);
    let description = description.or(known.description);
    let attributes = ConfigAttributes {
        format,
        description,
        app,
        tags,
        data_key,
        ..known
    };
    let promoted = Config {
        audience: Audience::All,
        attributes,
        changed: by.clone(),
        ..gray
    };
    context
        .change_config(
            &key,
            ConfigOperation::publish(promoted).expecting(precondition(change.replaced_md5)),
        )
        .await?;
    let stop = ConfigOperation::remove(ConfigKey::clone(&key), &change.gray, by);
    context
        .change_config(&key, stop.expecting(Precondition::Md5OrAbsent(md5.clone())))
        .await?;
    Ok(PublishResponse {
        published: key.to_string(),
        gray: CompactString::default(),
        md5,
    })
}

/// `DELETE /roster/v1/configs/content`: removes a config, or only stops the gray release in `gray`.
/// The history of versions stays. A missing config is answered with `removed: false`. `expectedMd5`
/// makes the change a compare-and-set.
pub(crate) async fn remove(context: &Context) -> ApiResult<RemoveConfigResponse> {
    let Context { api, params, .. } = context;
    let key = context.config_in_query()?;
    let gray = params.text("gray");
    let by = context.author(params.text("message").into());
    api.group.catch_up().await?;
    let is_meant = |config: &Config| gray.is_empty() || config.audience.gray_name() == gray;
    let existed = api
        .versions(&key)?
        .iter()
        .any(|(config, end)| end.is_none() && is_meant(config));
    let remove = ConfigOperation::remove(ConfigKey::clone(&key), gray, by);
    context
        .change_config(
            &key,
            remove.expecting(precondition(params.get("expectedMd5"))),
        )
        .await?;
    Ok(RemoveConfigResponse { removed: existed })
}
