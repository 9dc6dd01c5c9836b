//! `GET /roster/v1/watch`: services and their changes as server-sent events.

use std::{collections::BTreeMap, convert::Infallible};

use axum::response::{IntoResponse, Sse, sse::Event};
use futures_util::stream;
use roster_engine::registry::WatchScope;
use roster_model::{Address, Millis, ServiceKey};
use roster_ops::watch::{ServiceUpdate, WatchError, WatchMessage, WatchStart, WatchedInstance};
use roster_wire::{HostJson, MetadataJson};
use serde::Serialize;

use crate::{
    http::{ApiError, ApiResult, bad_request, context::Context},
    native::RawResponse,
};

/// The header in which a client that was disconnected repeats the last revision.
const LAST_EVENT: &str = "Last-Event-ID";

impl From<WatchError> for ApiError {
    fn from(refusal: WatchError) -> Self {
        Self::unavailable(refusal)
    }
}

/// The name of a service.
#[derive(Serialize)]
struct ServiceNameJson<'a> {
    namespace: &'a str,
    group: &'a str,
    service: &'a str,
}

/// A new or changed service. Instances are as in lists.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ServiceUpdateJson<'a> {
    #[serde(flatten)]
    name: ServiceNameJson<'a>,
    replace: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    ephemeral: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    protect_threshold: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<MetadataJson<'a>>,
    hosts: Vec<WatchedHostJson<'a>>,
    removed: Vec<RemovedHostJson<'a>>,
}

/// An instance as in lists, and its health status from probes.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct WatchedHostJson<'a> {
    #[serde(flatten)]
    host: HostJson<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    health_reason: Option<&'a str>,
    /// Milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    health_since: Option<Millis>,
}

/// An instance that is gone.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RemovedHostJson<'a> {
    ip: &'a str,
    port: u16,
    cluster_name: &'a str,
}

impl<'a> From<&'a ServiceKey> for ServiceNameJson<'a> {
    fn from(
        ServiceKey {
            namespace,
            group,
            name,
        }: &'a ServiceKey,
    ) -> Self {
        Self {
            namespace,
            group,
            service: name,
        }
    }
}

impl<'a> From<&'a ServiceUpdate> for ServiceUpdateJson<'a> {
    fn from(update: &'a ServiceUpdate) -> Self {
        let ServiceUpdate {
            service,
            replace,
            settings,
            instances,
            removed,
        } = update;
        let hosts = instances.iter().map(
            |WatchedInstance {
                 instance,
                 ephemeral,
                 status,
             }| WatchedHostJson {
                host: HostJson::new(service, instance, instance.healthy, *ephemeral),
                health_reason: status.as_ref().map(|status| &*status.reason),
                health_since: status.as_ref().map(|status| status.since.millis()),
            },
        );
        let removed = removed
            .iter()
            .map(|Address { ip, port, cluster }| RemovedHostJson {
                ip,
                port: *port,
                cluster_name: cluster,
            });
        let settings = settings.as_ref();
        Self {
            name: ServiceNameJson::from(&**service),
            replace: *replace,
            ephemeral: settings.map(|(ephemeral, _)| *ephemeral),
            protect_threshold: settings.map(|(_, set)| set.protect_threshold.unwrap_or_default()),
            metadata: settings.map(|(_, set)| MetadataJson(&set.metadata)),
            hosts: hosts.collect(),
            removed: removed.collect(),
        }
    }
}

/// Converts a watch message to a server-sent event. A revision also becomes the event id, from
/// which browsers resume.
fn event(update: &WatchMessage) -> Event {
    let encoded = |kind: &str, data: serde_json::Result<String>| {
        Event::default()
            .event(kind)
            .data(data.expect("own types have text keys and finite numbers"))
    };
    match update {
        WatchMessage::Reset(reason) => encoded(
            "reset",
            serde_json::to_string(&BTreeMap::from([("reason", reason)])),
        ),
        WatchMessage::Service(update) => encoded(
            "service",
            serde_json::to_string(&ServiceUpdateJson::from(update)),
        ),
        WatchMessage::Gone(service) => encoded(
            "gone",
            serde_json::to_string(&ServiceNameJson::from(&**service)),
        ),
        WatchMessage::Revision(state) => encoded(
            "revision",
            serde_json::to_string(&BTreeMap::from([("revision", state.to_string())])),
        )
        .id(state.to_string()),
        WatchMessage::KeepAlive => Event::default().comment("nothing changed"),
    }
}

/// `GET /roster/v1/watch?namespace=&group=&service=&revision=`: sends the matching services as
/// server-sent events, and then their changes. A client resumes by naming its last revision in the
/// header `Last-Event-ID`, or else in `revision`.
pub(crate) async fn watch(context: &Context) -> ApiResult<RawResponse> {
    let Context { api, params, .. } = context;
    let names = [
        params.text("namespace"),
        params.text("group"),
        params.text("service"),
    ];
    let scope = WatchScope::parse(names[0], names[1], names[2]).map_err(bad_request)?;
    let last = context
        .head
        .headers
        .get(LAST_EVENT)
        .and_then(|value| value.to_str().ok())
        .unwrap_or(params.text("revision"));
    let known: WatchStart = last.parse().map_err(bad_request)?;
    let watch = api
        .watches
        .begin(scope, known, context.principal.clone())
        .await?;
    let events = stream::unfold(watch, |mut watch| async {
        let update = watch.next().await?;
        Some((Ok::<_, Infallible>(event(&update)), watch))
    });
    Ok(RawResponse(Sse::new(events).into_response()))
}
