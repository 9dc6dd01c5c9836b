//! The requests and pushes of Nacos fuzzy watch.

use std::sync::Arc;

use compact_str::CompactString;
use serde::{Deserialize, Serialize};

use crate::{
    model::{NamePattern, ServiceKey, limits},
    wire::{Body, RequestError, json, push::Headers, request::unsupported, response},
};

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
    /// The services that it knows already.
    pub known: Vec<ServiceKey>,
    /// Whether it waits until it has heard of all services.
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

/// Reads the JSON `body` of a request.
pub(super) fn decode(body: &[u8]) -> Result<FuzzyWatchRequest, RequestError> {
    let form: FuzzyWatchForm =
        json::read(body).map_err(|_| RequestError::malformed())?.ok_or(RequestError::state(502, "Invalid request"))?;
    let kind = form.watch_type.ok_or(RequestError::thrown(500, "The request has no watchType"))?;
    let text = form.group_key_pattern.ok_or(RequestError::thrown(500, "The request has no groupKeyPattern"))?;
    if text.len() > limits::PATTERN {
        return Err(RequestError::param(format_args!("the pattern has more than {} bytes", limits::PATTERN)));
    }
    let watch = match kind.as_str() {
        "CANCEL_WATCH" => None,
        "WATCH" => {
            let known = form.received_group_keys.iter().filter_map(|text| service(text)).collect();
            Some(FuzzyWatchParams { known, initial: form.initializing })
        }
        other => return Err(unsupported(other)),
    };
    Ok(FuzzyWatchRequest { pattern: Arc::new(NamePattern::new(&text)), watch })
}

/// Reads `namespace@@group@@name`. None if that is no legal name, so there is no such service.
fn service(text: &str) -> Option<ServiceKey> {
    let (namespace, grouped) = text.split_once("@@")?;
    let (group, name) = grouped.split_once("@@")?;
    ServiceKey::new(namespace, group, name).ok()
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ServiceChangeJson {
    service_key: String,
    changed_type: &'static str,
}

impl ServiceChangeJson {
    fn new(service: &ServiceKey, exists: bool) -> Self {
        let changed_type = if exists { "ADD_SERVICE" } else { "DELETE_SERVICE" };
        Self { service_key: service.to_string(), changed_type }
    }
}

/// Tells of services that exist: `NamingFuzzyWatchSyncRequest`. Without services it says that the client has heard of all.
/// `batch` is the number of this message, and how many there are.
pub(crate) fn notify_names(
    request_id: u64,
    pattern: &str,
    services: &[Arc<ServiceKey>],
    initial: bool,
    (current_batch, total_batch): (usize, usize),
) -> Body {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct FuzzySyncBody<'a> {
        headers: Headers,
        request_id: String,
        module: &'a str,
        sync_type: &'a str,
        group_key_pattern: &'a str,
        contexts: Vec<ServiceChangeJson>,
        total_batch: usize,
        current_batch: usize,
    }
    let sync_type = match (services.is_empty(), initial) {
        (true, _) => "FINISH_FUZZY_WATCH_INIT_NOTIFY",
        (false, true) => "FUZZY_WATCH_INIT_NOTIFY",
        (false, false) => "FUZZY_WATCH_DIFF_SYNC_NOTIFY",
    };
    response::json(&FuzzySyncBody {
        headers: Headers {},
        request_id: request_id.to_string(),
        module: "naming",
        sync_type,
        group_key_pattern: pattern,
        contexts: services.iter().map(|service| ServiceChangeJson::new(service, true)).collect(),
        total_batch,
        current_batch,
    })
}

/// Tells that a service appeared or disappeared: `NamingFuzzyWatchChangeNotifyRequest`.
pub(crate) fn notify_name_changed(request_id: u64, service: &ServiceKey, exists: bool) -> Body {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct FuzzyChangeBody<'a> {
        headers: Headers,
        request_id: String,
        module: &'a str,
        sync_type: &'a str,
        #[serde(flatten)]
        service: ServiceChangeJson,
    }
    response::json(&FuzzyChangeBody {
        headers: Headers {},
        request_id: request_id.to_string(),
        module: "naming",
        sync_type: "FUZZY_WATCH_RESOURCE_CHANGED",
        service: ServiceChangeJson::new(service, exists),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pushes_are_as_recorded() {
        let service = Arc::new(ServiceKey::new("", "", "fz1").expect("legal"));
        let named = r#""serviceKey":"public@@DEFAULT_GROUP@@fz1","changedType""#;
        let head = r#"{"headers":{},"requestId":"2","module":"naming","syncType":"#;
        assert_eq!(
            notify_names(2, "public>>*>>*", std::slice::from_ref(&service), true, (1, 2)),
            format!(
                r#"{head}"FUZZY_WATCH_INIT_NOTIFY","groupKeyPattern":"public>>*>>*","contexts":[{{{named}:"ADD_SERVICE"}}],"totalBatch":2,"currentBatch":1}}"#
            )
        );
        assert_eq!(
            notify_name_changed(2, &service, false),
            format!(r#"{head}"FUZZY_WATCH_RESOURCE_CHANGED",{named}:"DELETE_SERVICE"}}"#)
        );
    }

    #[test]
    fn illegal_names_and_long_patterns_are_not_kept() {
        let read = |pattern: &str| {
            let body = format!(
                r#"{{"watchType":"WATCH","groupKeyPattern":"{pattern}","receivedGroupKeys":["a@@b@@c","x",null]}}"#
            );
            decode(body.as_bytes())
        };
        let watch = read("a>>b>>c").expect("legal").watch.expect("watches");
        assert_eq!((watch.known.len(), watch.initial), (1, false));
        assert!(read(&"a".repeat(limits::PATTERN + 1)).is_err());
    }
}
