//! Rejects requests before they reach their handler. This happens while the node is loading the
//! data of its cluster. In the v1 API it also happens when a switch limits the path or sets the
//! server to down, and for unknown methods.

use axum::{
    http::{Method, StatusCode, Uri},
    response::{IntoResponse, Response},
};
use roster_engine::serving::Clients;
use roster_model::{ServerStatus, Switches};

use crate::{
    http::{Api, Request, caller},
    nacos::http::{self, ApiVersion, NacosError, prometheus},
};

/// Paths that return lists, in addition to the v1 API.
const GUARDED: [(&str, ApiVersion); 5] = [
    ("/v2/ns/", ApiVersion::V2),
    ("/v3/client/ns/", ApiVersion::V3),
    ("/v3/admin/ns/", ApiVersion::V3),
    ("/v3/console/ns/", ApiVersion::V3),
    (prometheus::ROOT, ApiVersion::V1),
];

/// The response that rejects a Nacos request because the node is loading or, in the v1 naming API,
/// because of a switch or the method HEAD. Counts the rejection in the metrics. `None` if the
/// request may pass. This is no layer of the router, because a layer would cost each request more.
pub(crate) fn rejection(api: &Api, request: &Request) -> Option<Response> {
    let clients = api.policy().clients;
    let (version, rejection) = if http::is_v1(api, request.uri()) {
        (
            ApiVersion::V1,
            rejected_by(&api.switches(), clients, request)?,
        )
    } else {
        // Console paths are also served at the root.
        let path = request.uri().path();
        rejected_while(clients, api.settings.context.strip(path).unwrap_or(path))?
    };
    api.rejection_counters[version as usize]
        .begin(request.method().as_str())
        .answered(rejection.status().as_u16());
    Some(rejection)
}

/// The server status for Nacos clients: `Starting` while the node is loading, and otherwise what
/// the switches say.
pub(super) fn status(switches: &Switches, clients: Clients) -> ServerStatus {
    if clients == Clients::Defer {
        ServerStatus::Starting
    } else {
        switches.server_status()
    }
}

/// While the node is loading, the 503 response and its API version for a path of the v2 or v3
/// naming API or of Prometheus discovery. `None` at other times, for other paths, and for the
/// metrics of operators.
fn rejected_while(clients: Clients, path: &str) -> Option<(ApiVersion, Response)> {
    if clients != Clients::Defer {
        return None;
    }
    let (_, version) = GUARDED
        .into_iter()
        .find(|(beginning, _)| path.starts_with(beginning))?;
    (!is_status_path(path)).then(|| (version, NacosError::starting().render(version)))
}

/// Whether the path ends with `/operator/metrics` or `/ops/metrics`. These report the server
/// status, so they are served while the node is loading.
fn is_status_path(path: &str) -> bool {
    ["/operator/metrics", "/ops/metrics"]
        .iter()
        .any(|end| path.trim_end_matches('/').ends_with(end))
}

/// The rejection of a v1 naming request: a switch limits its URL, the server status excludes it, or
/// its method is HEAD. `None` if the request may pass. The server status does not exclude other
/// Nacos servers.
fn rejected_by(switches: &Switches, clients: Clients, request: &Request) -> Option<Response> {
    if let Some(status) = limited(switches, request.uri()) {
        return Some(status.into_response());
    }
    let status = status(switches, clients);
    let reads = request.method() == Method::GET;
    // Other servers are always served. Otherwise a Nacos cluster could never start.
    let is_server = || caller::agent(request.headers()).starts_with("Nacos-Server");
    let answers =
        status.serves(reads) || (clients == Clients::Defer && is_status_path(request.uri().path()));
    if !answers && !is_server() {
        let text = format!("server is {}now, please try again later!", status.name());
        return Some((StatusCode::SERVICE_UNAVAILABLE, text).into_response());
    }
    // Without this, the router would let the handler of GET answer a HEAD request.
    (request.method() == Method::HEAD).then(|| http::no_such_api(request.method(), request.uri()))
}

/// The HTTP status with which to reject this request, if an operator has blocked a prefix of its
/// path and query with a switch. `None` if it is not blocked.
fn limited(switches: &Switches, uri: &Uri) -> Option<StatusCode> {
    let asked = uri.path_and_query().map_or("", |asked| asked.as_str());
    let (_, status) = switches
        .limited_urls()
        .find(|(beginning, _)| asked.starts_with(beginning))?;
    StatusCode::from_u16(status).ok()
}

#[cfg(test)]
mod tests {
    use axum::body::to_bytes;

    use super::*;

    fn request(path: &str, agent: &str) -> Request {
        Request::get(path)
            .header("user-agent", agent)
            .body(Default::default())
            .expect("legal")
    }

    async fn text(response: Response) -> String {
        let bytes = to_bytes(response.into_body(), 1_024).await.expect("short");
        String::from_utf8(bytes.to_vec()).expect("a text")
    }

    #[tokio::test]
    async fn a_loading_node_returns_no_lists() {
        let switches = Switches::default();
        let list = request("/nacos/v1/ns/instance/list?serviceName=s", "");
        let rejected = rejected_by(&switches, Clients::Defer, &list).expect("rejected");
        assert_eq!(rejected.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(
            text(rejected).await,
            "server is STARTINGnow, please try again later!"
        );
        assert!(rejected_by(&switches, Clients::Accept, &list).is_none());
        assert!(rejected_by(&switches, Clients::PreferOthers, &list).is_none());
        let from_server = request("/nacos/v1/ns/instance/list", "Nacos-Server:v2");
        assert!(rejected_by(&switches, Clients::Defer, &from_server).is_none());
        for path in [
            "/v2/ns/instance/list",
            "/v3/client/ns/instance/list",
            "/v3/admin/ns/service/list",
            "/v3/console/ns/service/list",
        ] {
            let (version, rejected) = rejected_while(Clients::Defer, path).expect(path);
            assert_eq!(
                (rejected.status(), version == ApiVersion::V1),
                (StatusCode::SERVICE_UNAVAILABLE, false)
            );
            let body: serde_json::Value =
                serde_json::from_str(&text(rejected).await).expect("JSON");
            assert_eq!(
                body["data"],
                "server is STARTING now, please try again later!"
            );
            assert!(rejected_while(Clients::Accept, path).is_none());
        }
        assert!(
            rejected_while(Clients::Defer, "/prometheus").is_some(),
            "Prometheus keeps its targets then"
        );
    }

    #[test]
    fn a_loading_node_reports_its_status() {
        let switches = Switches::default();
        assert_eq!(status(&switches, Clients::Defer).name(), "STARTING");
        assert_eq!(status(&switches, Clients::Accept).name(), "UP");
        for path in ["/nacos/v1/ns/operator/metrics", "/nacos/v1/ns/ops/metrics/"] {
            assert!(
                rejected_by(&switches, Clients::Defer, &request(path, "")).is_none(),
                "{path}"
            );
        }
        for path in [
            "/v2/ns/operator/metrics",
            "/v3/admin/ns/ops/metrics",
            "/v2/console/health/readiness",
            "/v3/admin/core/cluster/node/list",
            "/v2/core/cluster/node/self",
            "/metrics",
        ] {
            assert!(rejected_while(Clients::Defer, path).is_none(), "{path}");
        }
    }
}
