//! Reads and writes configs. It reads no text as a client does, because that gives the old text
//! after a write.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::UNIX_EPOCH,
};

use compact_str::CompactString;
use reqwest::Method;
use roster_model::{
    Audience, ChangedBy, Config, ConfigAttributes, ConfigFormat, ConfigKey, DEFAULT_NAMESPACE,
    FormerConfig, Millis, VersionEnd, limits, md5_of,
};
use serde_json::{Value, json};

use super::responses::{
    ConfigDetail, ConfigEntry, GrayRule, NumberOrText, Page, SourceAttributes, SourceChange,
    SourceHistoryEntry,
};
use crate::{
    blocker::{BlockerKind, Difference},
    nacos::{Dialect, NacosServer, connection::NacosConnection, skipped_entries},
    remote::BridgeError,
};

/// The `tenant` parameter for a namespace. In the config API of Nacos it is empty for the default
/// namespace.
fn tenant(namespace: &str) -> &str {
    if namespace == DEFAULT_NAMESPACE {
        ""
    } else {
        namespace
    }
}

/// Builds the JSON body that identifies a config in a gRPC request to Nacos. Callers may add
/// further fields.
fn grpc_names(key: &ConfigKey) -> Value {
    json!({"dataId": key.id, "group": key.group, "tenant": tenant(&key.namespace), "module": "config"})
}

/// Parses a timestamp of Nacos into milliseconds since 1970. It is a number, or a text such as
/// `2026-12-25T01:23:25.784+08:00`. None if the text is malformed.
fn time(given: &NumberOrText) -> Option<Millis> {
    let text = match given {
        NumberOrText::Number(millis) => return Some(*millis),
        NumberOrText::Text(text) => text,
    };
    let (local, zone) = text.split_at_checked(text.rfind(['+', '-', 'Z'])?)?;
    let local = humantime::parse_rfc3339_weak(local)
        .ok()?
        .duration_since(UNIX_EPOCH)
        .ok()?
        .as_millis() as Millis;
    let zone = i64::from(zone.replace(':', "").parse::<i16>().unwrap_or_default());
    local.checked_add_signed(-(zone / 100 * 60 + zone % 100) * 60_000)
}

/// Who made a change in Nacos, and when. `otherwise` is the time to use if Nacos reports no
/// plausible one.
fn changed_by(change: &SourceChange, otherwise: Millis) -> ChangedBy {
    let cut = |text: &Option<CompactString>| {
        text.as_deref()
            .unwrap_or_default()
            .chars()
            .take(limits::CONFIG_WORDS)
            .collect()
    };
    let at = change
        .modify_time
        .as_ref()
        .and_then(time)
        .filter(|at| (1..1 << 46).contains(at));
    ChangedBy {
        address: cut(&change.create_ip),
        author: cut(&change.create_user),
        ..copied_at(at.unwrap_or(otherwise))
    }
}

/// The change record for a config that a migration writes at the time `at`: no author, and the
/// message "copied from Nacos".
pub(super) fn copied_at(at: Millis) -> ChangedBy {
    ChangedBy {
        at,
        message: "copied from Nacos".into(),
        ..ChangedBy::default()
    }
}

/// Converts a config or a history entry of Nacos into a config of Roster, with `changed` as its
/// author and time. Attributes that are empty or missing are taken from `extInfo`, where a history
/// entry has them.
fn config(key: &ConfigKey, detail: &ConfigDetail, changed: ChangedBy) -> Config {
    let more = detail
        .ext_info
        .as_deref()
        .and_then(|json| serde_json::from_str(json).ok())
        .unwrap_or_default();
    let get = |member: fn(&SourceAttributes) -> &Option<CompactString>| {
        [&detail.attributes, &more]
            .into_iter()
            .flat_map(member)
            .find(|text| !text.is_empty())
            .cloned()
    };
    let attributes = ConfigAttributes {
        format: get(|of| &of.r#type)
            .and_then(|name| ConfigFormat::named(&name))
            .unwrap_or_default(),
        description: get(|of| &of.desc),
        app: get(|of| &of.app_name),
        tags: get(|of| &of.config_tags),
        data_key: get(|of| &of.encrypted_data_key),
        usage: get(|of| &of.r#use),
        effect: get(|of| &of.effect),
        schema: get(|of| &of.schema),
    };
    Config::new(key.clone(), &detail.content, attributes, changed)
}

impl SourceHistoryEntry {
    /// Whether this change concerns a gray release. Always false before Nacos 2.5, whose history
    /// does not say so.
    fn is_gray(&self) -> bool {
        self.publish_type.as_deref() == Some("gray")
    }

    fn is_removal(&self) -> bool {
        self.op_type.trim() == "D"
    }
}

impl NacosServer {
    /// The HTTP parameters that identify a config in the dialect of this server, followed by
    /// `more`.
    fn config_names<'a>(
        &self,
        key: &'a ConfigKey,
        more: &[(&'a str, &'a str)],
    ) -> Vec<(&'a str, &'a str)> {
        let (group, namespace) = self.pick(
            ("group", ("tenant", tenant(&key.namespace))),
            ("groupName", ("namespaceId", &key.namespace)),
        );
        [
            &[("dataId", &*key.id), (group, &key.group), namespace],
            more,
        ]
        .concat()
    }

    /// Lists the configs of a namespace (`*` for all) with their MD5, and adds illegal names to
    /// `faults`. Paging may skip entries, which is a fault too, so a missing config is not
    /// necessarily deleted.
    pub(super) async fn configs(
        &self,
        namespace: &str,
        faults: &mut Vec<Difference>,
    ) -> Result<BTreeMap<ConfigKey, CompactString>, BridgeError> {
        let first = ConfigKey::first(namespace);
        let mut all = BTreeMap::new();
        let mut names = BTreeSet::new();
        let mut take = |ConfigEntry {
                            data_id: id,
                            group,
                            tenant,
                            content,
                            md5,
                            ..
                        }| {
            // Without either, only a notice or the resync finds a change.
            let md5 = content.as_deref().map(md5_of).or(md5).unwrap_or_default();
            match ConfigKey::new(&tenant, &group, &id) {
                Ok(key) => drop(all.insert(key, md5)),
                Err(error) => {
                    faults.push(
                        BlockerKind::NotCopied
                            .because(format!("the config {id:.128} cannot move: {error}")),
                    );
                }
            }
            names.insert((tenant, group, id));
        };
        // Before Nacos 3 a page has the texts.
        let (path, size) = self.pick(("/v1/cs/configs", 200), ("/v3/admin/cs/config/list", 1_000));
        let params = self.config_names(&first, &[("search", "blur")]);
        let count = match self.pages(path, &params, size, &mut take).await {
            // A Roster limits the bytes of a page.
            Err(BridgeError::Refused { code: 400, .. }) => {
                self.pages(path, &params, 10, &mut take).await?
            }
            read => read?,
        };
        faults.extend(skipped_entries("configs", namespace, names.len(), count));
        Ok(all)
    }

    /// Reads as many of the latest former versions of a config as Roster keeps, the oldest first.
    /// Skips gray releases and versions that Roster would refuse. Empty for r-nacos.
    pub(super) async fn history(&self, key: &ConfigKey) -> Result<Vec<FormerConfig>, BridgeError> {
        if self.dialect == Dialect::RNacos {
            return Ok(Vec::new());
        }
        let params = self.config_names(
            key,
            &[("search", "accurate"), ("pageNo", "1"), ("pageSize", "100")],
        );
        let page: Page<SourceHistoryEntry> = self
            .remote
            .get(
                self.pick("/v1/cs/history", "/v3/admin/cs/history/list"),
                &params,
            )
            .await?;
        let entries: Vec<_> = page
            .page_items
            .iter()
            .filter(|entry| !entry.is_gray())
            .collect();
        // An update or a deletion has the text *before* it. The entry below made that text.
        let ends = entries
            .iter()
            .enumerate()
            .filter(|(_, entry)| entry.op_type.trim() != "I");
        let mut all = Vec::new();
        for (place, entry) in ends
            .take(limits::FORMER_CONFIGS)
            .collect::<Vec<_>>()
            .into_iter()
            .rev()
        {
            let Some(version) = self.former_version(key, entry).await? else {
                continue;
            };
            let end = VersionEnd {
                revision: 0,
                by: changed_by(&entry.change, 0),
                is_removal: entry.is_removal(),
            };
            let made = entries.get(place + 1).map_or_else(
                || copied_at(end.by.at),
                |before| changed_by(&before.change, 0),
            );
            let config = config(key, &version, made);
            if config.check().is_ok() && config.content.len() <= limits::CONFIG_BYTES {
                all.push(FormerConfig { end, config });
            }
        }
        Ok(all)
    }

    /// Reads the content and the attributes of a history entry. None if Nacos no longer has it.
    async fn former_version(
        &self,
        key: &ConfigKey,
        entry: &SourceHistoryEntry,
    ) -> Result<Option<ConfigDetail>, BridgeError> {
        let id = match &entry.id {
            NumberOrText::Number(id) => id.to_string(),
            NumberOrText::Text(id) => id.clone(),
        };
        self.find(
            self.pick("/v1/cs/history", "/v3/admin/cs/history"),
            &self.config_names(key, &[("nid", &id)]),
        )
        .await
    }

    /// Finds the names of the running gray releases of a config by reading its whole history,
    /// because Nacos has no list of them. Empty for r-nacos, and before Nacos 2.5, whose history
    /// does not mark gray releases.
    pub(super) async fn gray_names(
        &self,
        key: &ConfigKey,
    ) -> Result<Vec<CompactString>, BridgeError> {
        if self.dialect == Dialect::RNacos {
            return Ok(Vec::new());
        }
        let mut entries = Vec::new();
        let mut is_running = BTreeMap::new();
        let mut take = |entry: SourceHistoryEntry| {
            if entry.is_gray() {
                entries.push(entry);
            }
        };
        let path = self.pick("/v1/cs/history", "/v3/admin/cs/history/list");
        self.pages(
            path,
            &self.config_names(key, &[("search", "accurate")]),
            500,
            &mut take,
        )
        .await?;
        for entry in entries {
            let name = match &entry.gray_name {
                None => self
                    .former_version(key, &entry)
                    .await?
                    .and_then(|version| version.gray_name),
                name => name.clone(),
            };
            let name =
                name.ok_or_else(|| BridgeError::Malformed("a gray release has no name".into()))?;
            // The newest entry comes first.
            is_running.entry(name).or_insert(!entry.is_removal());
        }
        Ok(is_running
            .into_iter()
            .filter_map(|(name, is_running)| is_running.then_some(name))
            .collect())
    }
}

impl NacosConnection {
    /// Reads a config with its attributes. None if Nacos lacks it. `now` is its time of change if
    /// Nacos reports none.
    pub(super) async fn config(
        &self,
        key: &ConfigKey,
        now: Millis,
    ) -> Result<Option<Config>, BridgeError> {
        let server = &self.server;
        let found = match server.dialect {
            Dialect::Nacos2 => {
                server
                    .find(
                        "/v1/cs/configs",
                        &server.config_names(key, &[("show", "all")]),
                    )
                    .await?
            }
            Dialect::Nacos3 => {
                server
                    .find("/v3/admin/cs/config", &server.config_names(key, &[]))
                    .await?
            }
            Dialect::RNacos => {
                let params = server.config_names(
                    key,
                    &[("search", "accurate"), ("pageNo", "1"), ("pageSize", "100")],
                );
                let page: Page<ConfigEntry> = server.remote.get("/v1/cs/configs", &params).await?;
                let found = page
                    .page_items
                    .into_iter()
                    .find(|one| one.data_id == key.id && one.group == key.group);
                let Some(ConfigEntry {
                    content,
                    mut attributes,
                    ..
                }) = found
                else {
                    return Ok(None);
                };
                let content = content
                    .ok_or_else(|| BridgeError::Malformed("the config has no content".into()))?;
                attributes.r#type = self
                    .call("ConfigQueryRequest", grpc_names(key))
                    .await?
                    .content_type
                    .map(Into::into);
                Some(ConfigDetail {
                    content,
                    attributes,
                    ..ConfigDetail::default()
                })
            }
        };
        Ok(found.map(|detail| config(key, &detail, changed_by(&detail.change, now))))
    }

    /// Reads the beta of a config: its gray release for a list of client addresses. None if there
    /// is no beta, and always for r-nacos. Fails if the addresses are missing or invalid. `now` is
    /// the time of change if Nacos reports none.
    pub(super) async fn beta(
        &self,
        key: &ConfigKey,
        now: Millis,
    ) -> Result<Option<Config>, BridgeError> {
        if self.server.dialect == Dialect::RNacos {
            return Ok(None);
        }
        let path = self
            .server
            .pick("/v1/cs/configs", "/v3/admin/cs/config/beta");
        let Some(detail) = self
            .server
            .find::<ConfigDetail>(path, &self.server.config_names(key, &[("beta", "true")]))
            .await?
        else {
            return Ok(None);
        };
        let rule = detail
            .gray_rule
            .as_deref()
            .and_then(|json| serde_json::from_str::<GrayRule>(json).ok());
        let audience = detail
            .beta_ips
            .clone()
            .or(rule.map(|rule| rule.expr))
            .and_then(|addresses| Audience::new(&addresses, "").ok());
        let audience = audience
            .filter(|some| *some != Audience::All)
            .ok_or_else(|| BridgeError::Malformed("the addresses of the beta".into()))?;
        Ok(Some(Config {
            audience,
            ..config(key, &detail, changed_by(&detail.change, now))
        }))
    }

    /// The MD5 of the content that Nacos serves to a client with this tag. It queries as a client,
    /// because no admin API shows a gray release by tag.
    pub(super) async fn tag_md5(
        &self,
        key: &ConfigKey,
        tag: &str,
    ) -> Result<Option<String>, BridgeError> {
        let mut body = grpc_names(key);
        body["tag"] = tag.into();
        Ok(self.call("ConfigQueryRequest", body).await?.md5)
    }

    /// Subscribes to the change notifications of a config, or unsubscribes if `listen` is false.
    /// `md5` is that of the content which the bridge knows.
    pub(super) async fn listen(
        &self,
        key: &ConfigKey,
        md5: &str,
        listen: bool,
    ) -> Result<(), BridgeError> {
        let context = json!({"dataId": key.id, "group": key.group, "tenant": tenant(&key.namespace), "md5": md5});
        let body = json!({"listen": listen, "configListenContexts": [context], "module": "config"});
        self.call("ConfigBatchListenRequest", body).await.map(drop)
    }

    /// Writes a config or its beta to Nacos. Sends all attributes, even empty ones, because Nacos
    /// would clear some omitted attributes and keep others.
    pub(super) async fn publish(&self, config: &Config) -> Result<(), BridgeError> {
        let mut body = grpc_names(&config.key);
        let of = &config.attributes;
        let mut more = json!({"type": of.format.name(), "src_user": config.changed.name().unwrap_or("roster")});
        let names = [
            "desc",
            "appName",
            "config_tags",
            "encryptedDataKey",
            "use",
            "effect",
            "schema",
        ];
        for (name, value) in names.into_iter().zip([
            &of.description,
            &of.app,
            &of.tags,
            &of.data_key,
            &of.usage,
            &of.effect,
            &of.schema,
        ]) {
            more[name] = value.as_deref().unwrap_or_default().into();
        }
        if let Audience::Beta(addresses) = &config.audience {
            more["betaIps"] = addresses.as_str().into();
        }
        body["content"] = config.content.text().into();
        body["additionMap"] = more;
        self.call("ConfigPublishRequest", body).await.map(drop)
    }

    /// Removes a config from Nacos if `gray` is empty, and otherwise only its beta.
    pub(super) async fn remove(&self, key: &ConfigKey, gray: &str) -> Result<(), BridgeError> {
        if gray.is_empty() {
            return self
                .call("ConfigRemoveRequest", grpc_names(key))
                .await
                .map(drop);
        }
        let path = self
            .server
            .pick("/v1/cs/configs", "/v3/admin/cs/config/beta");
        self.server
            .remote
            .call(
                Method::DELETE,
                path,
                &self.server.config_names(key, &[("beta", "true")]),
            )
            .await
            .map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_in_any_zone() {
        for form in [
            json!(1_798_161_805_784_u64),
            json!("2026-12-25T01:23:25.784+00:00"),
            json!("2026-12-24T21:53:25.784-0330"),
        ] {
            assert_eq!(
                time(&serde_json::from_value(form.clone()).expect("a time")),
                Some(1_798_161_805_784),
                "{form}"
            );
        }
    }
}
