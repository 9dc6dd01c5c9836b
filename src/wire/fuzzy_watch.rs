//! The requests and pushes of Nacos fuzzy watch.

use std::sync::Arc;

use compact_str::CompactString;
use roster_model::{ConfigKey, NamePattern, ResourceKind, ServiceKey, WatchedName, limits};
use serde::{Deserialize, Serialize};

use crate::{Body, RequestError, json, push::Headers, request::unsupported, response};

/// A request about a pattern.
#[derive(Debug)]
pub struct FuzzyWatchRequest {
    /// The pattern.
    pub pattern: Arc<NamePattern>,
    /// None to stop watching it.
    pub watch: Option<FuzzyWatchParams>,
}

/// How a client watches a pattern.
#[derive(Debug)]
pub struct FuzzyWatchParams {
    /// The names that it knows already.
    pub known: Vec<WatchedName>,
    /// Whether it waits until it has heard of all names.
    pub initial: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct FuzzyWatchForm {
    #[serde(deserialize_with = "json::ignored_map")]
    headers: (),
    #[serde(deserialize_with = "json::optional_text")]
    group_key_pattern: Option<CompactString>,
    #[serde(deserialize_with = "json::optional_text")]
    watch_type: Option<CompactString>,
    #[serde(deserialize_with = "json::boolean")]
    initializing: bool,
    #[serde(deserialize_with = "json::texts")]
    received_group_keys: Vec<CompactString>,
}

/// Parses the JSON `body` of a request to start or cancel a fuzzy watch. Fails for malformed JSON,
/// a missing or unknown `watchType`, and a missing or overlong pattern. Illegal names among those
/// that the client knows are skipped.
pub(super) fn decode(
    resources: ResourceKind,
    body: &[u8],
) -> Result<FuzzyWatchRequest, RequestError> {
    let form: FuzzyWatchForm = json::read(body)
        .map_err(|_| RequestError::malformed())?
        .ok_or(RequestError::null_body())?;
    let watch_type = form
        .watch_type
        .ok_or(RequestError::thrown(500, "The request has no watchType"))?;

    let pattern = form.group_key_pattern.ok_or(RequestError::thrown(
        500,
        "The request has no groupKeyPattern",
    ))?;
    if pattern.len() > limits::PATTERN {
        return Err(RequestError::param(format_args!(
            "the pattern has more than {} bytes",
            limits::PATTERN
        )));
    }

    let watch = match watch_type.as_str() {
        "CANCEL_WATCH" => None,
        "WATCH" => {
            let known = form
                .received_group_keys
                .iter()
                .filter_map(|group_key| read_name(resources, group_key))
                .collect();
            Some(FuzzyWatchParams {
                known,
                initial: form.initializing,
            })
        }
        other => return Err(unsupported(other)),
    };

    Ok(FuzzyWatchRequest {
        pattern: Arc::new(NamePattern::new(resources, &pattern)),
        watch,
    })
}

/// Parses a name that a fuzzy watcher already knows: `namespace@@group@@name` of a service, or
/// `dataId+group+namespace` of a config. `None` if the name is malformed or illegal.
fn read_name(resources: ResourceKind, text: &str) -> Option<WatchedName> {
    if resources == ResourceKind::Configs {
        let (id, rest) = text.split_once('+')?;
        let (group, namespace) = rest.split_once('+').unwrap_or((rest, ""));
        return ConfigKey::new(namespace, group, id)
            .ok()
            .map(WatchedName::from);
    }
    let (namespace, grouped) = text.split_once("@@")?;
    let (group, name) = grouped.split_once("@@")?;
    ServiceKey::new(namespace, group, name)
        .ok()
        .map(WatchedName::from)
}

#[derive(Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
enum NameChangeJson {
    Service {
        service_key: String,
        changed_type: &'static str,
    },
    Config {
        group_key: String,
        changed_type: &'static str,
    },
    /// In a message of its own, a member has another name.
    OneConfig {
        group_key: String,
        change_type: &'static str,
    },
}

impl NameChangeJson {
    /// The entry of a fuzzy watch push that says that a service or config was added (`exists`) or
    /// deleted.
    fn new(name: &WatchedName, exists: bool) -> Self {
        match name {
            WatchedName::Service(service) => {
                let changed_type = if exists {
                    "ADD_SERVICE"
                } else {
                    "DELETE_SERVICE"
                };
                Self::Service {
                    service_key: service.to_string(),
                    changed_type,
                }
            }
            WatchedName::Config(key) => {
                let changed_type = if exists {
                    "ADD_CONFIG"
                } else {
                    "DELETE_CONFIG"
                };
                Self::Config {
                    group_key: format!("{}+{}+{}", key.id, key.group, key.namespace),
                    changed_type,
                }
            }
        }
    }
}

/// Builds the fuzzy watch push that lists existing `names`, for the `initial` synchronization or a
/// later one. Without names it says that the initial synchronization is complete. The last argument
/// is the number of this message and the number of all. Returns the class name and the body.
pub fn notify_names(
    request_id: u64,
    pattern: &NamePattern,
    names: &[WatchedName],
    initial: bool,
    (current_batch, total_batch): (usize, usize),
) -> (&'static str, Body) {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct FuzzySyncBody<'a> {
        headers: Headers,
        request_id: String,
        module: &'a str,
        sync_type: &'a str,
        group_key_pattern: &'a str,
        contexts: Vec<NameChangeJson>,
        total_batch: usize,
        current_batch: usize,
    }

    let sync_type = if names.is_empty() {
        "FINISH_FUZZY_WATCH_INIT_NOTIFY"
    } else if initial {
        "FUZZY_WATCH_INIT_NOTIFY"
    } else {
        "FUZZY_WATCH_DIFF_SYNC_NOTIFY"
    };
    let (class, module) = match pattern.kind {
        ResourceKind::Services => ("NamingFuzzyWatchSyncRequest", "naming"),
        ResourceKind::Configs => ("ConfigFuzzyWatchSyncRequest", "config"),
    };

    let body = FuzzySyncBody {
        headers: Headers {},
        request_id: request_id.to_string(),
        module,
        sync_type,
        group_key_pattern: &pattern.text,
        contexts: names
            .iter()
            .map(|name| NameChangeJson::new(name, true))
            .collect(),
        total_batch,
        current_batch,
    };
    (class, response::json(&body))
}

/// Builds the fuzzy watch push for a service or config that appeared (`exists`) or disappeared.
/// Returns the class name and the body.
pub fn notify_name_changed(
    request_id: u64,
    name: &WatchedName,
    exists: bool,
) -> (&'static str, Body) {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct FuzzyChangeBody<'a> {
        headers: Headers,
        request_id: String,
        module: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        sync_type: Option<&'a str>,
        #[serde(flatten)]
        change: NameChangeJson,
    }

    match NameChangeJson::new(name, exists) {
        NameChangeJson::Config {
            group_key,
            changed_type,
        } => {
            let body = FuzzyChangeBody {
                headers: Headers {},
                request_id: request_id.to_string(),
                module: "config",
                sync_type: None,
                // Only this request spells the field `changeType`.
                change: NameChangeJson::OneConfig {
                    group_key,
                    change_type: changed_type,
                },
            };
            ("ConfigFuzzyWatchChangeNotifyRequest", response::json(&body))
        }
        service_change => {
            let body = FuzzyChangeBody {
                headers: Headers {},
                request_id: request_id.to_string(),
                module: "naming",
                sync_type: Some("FUZZY_WATCH_RESOURCE_CHANGED"),
                change: service_change,
            };
            ("NamingFuzzyWatchChangeNotifyRequest", response::json(&body))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pushes_are_as_recorded() {
        let service = WatchedName::from(ServiceKey::new("", "", "fz1").expect("legal"));
        let named = r#""serviceKey":"public@@DEFAULT_GROUP@@fz1","changedType""#;
        let head = r#"{"headers":{},"requestId":"2","module":"naming","syncType":"#;
        assert_eq!(
            notify_names(
                2,
                &NamePattern::new(ResourceKind::Services, "public>>*>>*"),
                std::slice::from_ref(&service),
                true,
                (1, 2)
            )
            .1,
            format!(
                r#"{head}"FUZZY_WATCH_INIT_NOTIFY","groupKeyPattern":"public>>*>>*","contexts":[{{{named}:"ADD_SERVICE"}}],"totalBatch":2,"currentBatch":1}}"#
            )
        );
        assert_eq!(
            notify_name_changed(2, &service, false).1,
            format!(r#"{head}"FUZZY_WATCH_RESOURCE_CHANGED",{named}:"DELETE_SERVICE"}}"#)
        );
    }

    #[test]
    fn illegal_names_and_long_patterns_are_not_kept() {
        let read = |pattern: &str| {
            let body = format!(
                r#"{{"watchType":"WATCH","groupKeyPattern":"{pattern}","receivedGroupKeys":["a@@b@@c","x",null]}}"#
            );
            decode(ResourceKind::Services, body.as_bytes())
        };
        let watch = read("a>>b>>c").expect("legal").watch.expect("watches");
        assert_eq!((watch.known.len(), watch.initial), (1, false));
        assert!(read(&"a".repeat(limits::PATTERN + 1)).is_err());
    }
}
