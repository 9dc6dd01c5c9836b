//! Reads and writes configs. It never reads as a client does, because that gives the old text after a write.

use std::{collections::BTreeMap, time::UNIX_EPOCH};

use compact_str::CompactString;
use reqwest::Method;
use roster_model::{
    Audience, ChangedBy, Config, ConfigAttributes, ConfigFormat, ConfigKey, DEFAULT_NAMESPACE, FormerConfig, Millis,
    VersionEnd, limits, md5_of,
};
use serde_json::{Value, json};

use crate::{
    nacos::{Dialect, NacosServer, connection::NacosConnection, items, required, text},
    remote::BridgeError,
};

/// The default namespace has an empty name for configs.
fn tenant(namespace: &str) -> &str {
    if namespace == DEFAULT_NAMESPACE { "" } else { namespace }
}

fn grpc_names(key: &ConfigKey) -> Value {
    json!({"dataId": key.id, "group": key.group, "tenant": tenant(&key.namespace), "module": "config"})
}

/// Milliseconds since 1970, from a number or from a text such as `2026-12-25T01:23:25.784+08:00`.
fn time(json: &Value) -> Option<Millis> {
    let Some(text) = json.as_str() else { return json.as_u64() };
    let (local, zone) = text.split_at_checked(text.rfind(['+', '-', 'Z'])?)?;
    let local = humantime::parse_rfc3339_weak(local).ok()?.duration_since(UNIX_EPOCH).ok()?.as_millis() as Millis;
    let zone = i64::from(zone.replace(':', "").parse::<i16>().unwrap_or_default());
    local.checked_add_signed(-(zone / 100 * 60 + zone % 100) * 60_000)
}

/// Who made a change in Nacos, and when.
fn changed_by(json: &Value, otherwise: Millis) -> ChangedBy {
    let cut = |names| text(json, names).chars().take(limits::CONFIG_WORDS).collect();
    let at = ["modifyTime", "lastModifiedTime"]
        .iter()
        .find_map(|name| time(&json[name]))
        .filter(|at| (1..1 << 46).contains(at));
    ChangedBy {
        address: cut(&["createIp", "srcIp"]),
        author: cut(&["createUser", "srcUser"]),
        ..copied_at(at.unwrap_or(otherwise))
    }
}

/// The author of what a migration changes.
pub(super) fn copied_at(at: Millis) -> ChangedBy {
    ChangedBy { at, message: "copied from Nacos".into(), ..ChangedBy::default() }
}

/// A config, or an entry of the history, which has its attributes in `extInfo`.
fn config(key: &ConfigKey, json: &Value, changed: ChangedBy) -> Result<Config, BridgeError> {
    let more: Value = serde_json::from_str(text(json, &["extInfo"])).unwrap_or_default();
    let get = |names: &[&str]| {
        [json, &more].into_iter().map(|of| text(of, names)).find(|text| !text.is_empty()).map(CompactString::from)
    };
    let attributes = ConfigAttributes {
        format: get(&["type"]).and_then(|name| ConfigFormat::named(&name)).unwrap_or_default(),
        description: get(&["desc", "c_desc"]),
        app: get(&["appName"]),
        tags: get(&["configTags", "config_tags"]),
        data_key: get(&["encryptedDataKey"]),
        usage: get(&["use"]),
        effect: get(&["effect"]),
        schema: get(&["schema"]),
    };
    let content = json["content"].as_str().ok_or_else(|| BridgeError::Malformed("the config has no content".into()))?;
    Ok(Config::new(key.clone(), content, attributes, changed))
}

impl NacosServer {
    fn config_names<'a>(&self, key: &'a ConfigKey, more: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
        let (group, namespace) =
            self.pick(("group", ("tenant", tenant(&key.namespace))), ("groupName", ("namespaceId", &key.namespace)));
        [&[("dataId", &*key.id), (group, &key.group), namespace], more].concat()
    }

    /// The MD5 of each config of a namespace, or of `*`. Pages may skip some, so this does not prove that one is gone.
    pub(super) async fn configs(
        &self,
        namespace: &str,
        faults: &mut Vec<String>,
    ) -> Result<BTreeMap<ConfigKey, CompactString>, BridgeError> {
        let (first, mut all) = (ConfigKey::first(namespace), BTreeMap::new());
        let mut take = |one: &Value| {
            let (id, md5) =
                (text(one, &["dataId"]), one["content"].as_str().map_or_else(|| text(one, &["md5"]).into(), md5_of));
            match ConfigKey::new(text(one, &["tenant", "namespaceId"]), text(one, &["group", "groupName"]), id) {
                Ok(key) => drop(all.insert(key, md5)),
                Err(error) => faults.push(format!("the config {id:.128} cannot move: {error}")),
            }
        };
        // Before Nacos 3 a page has the texts.
        let (path, size) = self.pick(("/v1/cs/configs", 200), ("/v3/admin/cs/config/list", 1_000));
        let params = self.config_names(&first, &[("search", "blur")]);
        match self.pages(path, &params, size, &mut take).await {
            // A Roster limits the bytes of a page.
            Err(BridgeError::Refused { code: 400, .. }) => self.pages(path, &params, 10, &mut take).await?,
            read => read?,
        };
        Ok(all)
    }

    /// The former versions of a config that Roster would keep, each with the change that made it, the oldest first.
    pub(super) async fn history(&self, key: &ConfigKey) -> Result<Vec<FormerConfig>, BridgeError> {
        if self.dialect == Dialect::RNacos {
            return Ok(Vec::new());
        }
        let params = self.config_names(key, &[("search", "accurate"), ("pageNo", "1"), ("pageSize", "100")]);
        let page = self.remote.get(self.pick("/v1/cs/history", "/v3/admin/cs/history/list"), &params).await?;
        let entries: Vec<&Value> =
            items(&page["pageItems"]).iter().filter(|entry| entry["publishType"] != "gray").collect();
        // An update or a deletion has the text *before* it. The entry below made that text.
        let ends = entries.iter().enumerate().filter(|(_, entry)| text(entry, &["opType"]).trim() != "I");
        let mut all = Vec::new();
        for (place, entry) in ends.take(limits::FORMER_CONFIGS).collect::<Vec<_>>().into_iter().rev() {
            let id = entry["id"].to_string();
            let params = self.config_names(key, &[("nid", id.trim_matches('"'))]);
            let Some(version) = self.find(self.pick("/v1/cs/history", "/v3/admin/cs/history"), &params).await? else {
                continue;
            };
            let end = VersionEnd {
                revision: 0,
                by: changed_by(entry, 0),
                is_removal: text(entry, &["opType"]).trim() == "D",
            };
            let made = entries.get(place + 1).map_or_else(|| copied_at(end.by.at), |before| changed_by(before, 0));
            let config = config(key, &version, made)
                .ok()
                .filter(|one| one.check().is_ok() && one.content.len() <= limits::CONFIG_BYTES);
            all.extend(config.map(|config| FormerConfig { end, config }));
        }
        Ok(all)
    }
}

impl NacosConnection {
    /// A config with its attributes. `now` is its time if the server tells none.
    pub(super) async fn config(&self, key: &ConfigKey, now: Millis) -> Result<Option<Config>, BridgeError> {
        let server = &self.server;
        let found = match server.dialect {
            Dialect::Nacos2 => server.find("/v1/cs/configs", &server.config_names(key, &[("show", "all")])).await?,
            Dialect::Nacos3 => server.find("/v3/admin/cs/config", &server.config_names(key, &[])).await?,
            Dialect::RNacos => {
                let params = server.config_names(key, &[("search", "accurate"), ("pageNo", "1"), ("pageSize", "100")]);
                let page = server.remote.get("/v1/cs/configs", &params).await?;
                let is_it = |one: &&Value| one["dataId"] == *key.id && one["group"] == *key.group;
                let Some(mut found) = required(&page["pageItems"], "configs")?.iter().find(is_it).cloned() else {
                    return Ok(None);
                };
                found["type"] = self.call("ConfigQueryRequest", grpc_names(key)).await?.content_type.into();
                Some(found)
            }
        };
        found.map(|json| config(key, &json, changed_by(&json, now))).transpose()
    }

    /// The beta of a config.
    pub(super) async fn beta(&self, key: &ConfigKey, now: Millis) -> Result<Option<Config>, BridgeError> {
        if self.server.dialect == Dialect::RNacos {
            return Ok(None);
        }
        let path = self.server.pick("/v1/cs/configs", "/v3/admin/cs/config/beta");
        let Some(json) = self.server.find(path, &self.server.config_names(key, &[("beta", "true")])).await? else {
            return Ok(None);
        };
        let rule: Value = serde_json::from_str(text(&json, &["grayRule"])).unwrap_or_default();
        let audience = Audience::new(json["betaIps"].as_str().unwrap_or(text(&rule, &["expr"])), "").ok();
        let audience = audience
            .filter(|some| *some != Audience::All)
            .ok_or_else(|| BridgeError::Malformed("the addresses of the beta".into()))?;
        Ok(Some(Config { audience, ..config(key, &json, changed_by(&json, now))? }))
    }

    /// Begins or ends the notices of changed texts.
    pub(super) async fn listen(&self, key: &ConfigKey, md5: &str, listen: bool) -> Result<(), BridgeError> {
        let context = json!({"dataId": key.id, "group": key.group, "tenant": tenant(&key.namespace), "md5": md5});
        let body = json!({"listen": listen, "configListenContexts": [context], "module": "config"});
        self.call("ConfigBatchListenRequest", body).await.map(drop)
    }

    /// Publishes a config or its beta. Nacos would clear some attributes that are left out, and keep others.
    pub(super) async fn publish(&self, config: &Config) -> Result<(), BridgeError> {
        let (mut body, of) = (grpc_names(&config.key), &config.attributes);
        let mut more = json!({"type": of.format.name(), "src_user": config.changed.name().unwrap_or("roster")});
        let names = ["desc", "appName", "config_tags", "encryptedDataKey", "use", "effect", "schema"];
        for (name, value) in
            names.into_iter().zip([&of.description, &of.app, &of.tags, &of.data_key, &of.usage, &of.effect, &of.schema])
        {
            more[name] = value.as_deref().unwrap_or_default().into();
        }
        if let Audience::Beta(addresses) = &config.audience {
            more["betaIps"] = addresses.as_str().into();
        }
        (body["content"], body["additionMap"]) = (config.content.text().into(), more);
        self.call("ConfigPublishRequest", body).await.map(drop)
    }

    /// Removes a config, or its gray release with the name `gray`, which must be the beta.
    pub(super) async fn remove(&self, key: &ConfigKey, gray: &str) -> Result<(), BridgeError> {
        if gray.is_empty() {
            return self.call("ConfigRemoveRequest", grpc_names(key)).await.map(drop);
        }
        let path = self.server.pick("/v1/cs/configs", "/v3/admin/cs/config/beta");
        self.server
            .remote
            .call(Method::DELETE, path, &self.server.config_names(key, &[("beta", "true")]))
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
            assert_eq!(time(&form), Some(1_798_161_805_784), "{form}");
        }
    }
}
