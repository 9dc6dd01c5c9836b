//! Pages outside the naming API: the actuator of Spring Boot, the list of servers, and the refusal of the
//! configuration API.

use std::sync::Arc;

use axum::{
    Json,
    extract::State,
    http::{
        HeaderMap, StatusCode, Uri,
        header::{CONTENT_TYPE, HOST},
    },
    response::{IntoResponse, Response},
    routing::{MethodRouter, any, get},
};
use serde_json::{Value, json};

use crate::{
    api::{http::Api, native::naming},
    engine::{acl::OperationId, membership::Cluster},
};

/// Pages that are served below the context path and at the root.
pub(crate) fn routes() -> [(&'static str, OperationId, MethodRouter<Arc<Api>>); 6] {
    [
        ("/serverlist", OperationId::ListServers, get(servers)),
        ("/actuator", OperationId::GetDescription, get(actuator)),
        ("/actuator/health", OperationId::IsReady, get(health)),
        ("/actuator/prometheus", OperationId::GetMetricsPage, get(naming::metrics_as_nacos)),
        ("/v3/console/cs/{*any}", OperationId::GetServerState, any(no_configurations)),
        ("/v3/admin/cs/{*any}", OperationId::GetServerState, any(no_configurations)),
    ]
}

/// The main addresses of all nodes, one per line. Clients can use it to find the nodes.
async fn servers(State(api): State<Arc<Api>>) -> String {
    api.addresses().into_iter().map(|address| format!("{address}\n")).collect()
}

async fn actuator(asked: Uri, headers: HeaderMap) -> Response {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let here = format!("http://{host}{}", asked.path());
    let link = |path: &str, templated: bool| json!({"href": format!("{here}{path}"), "templated": templated});
    as_actuator(&json!({"_links": {
        "self": link("", false),
        "health": link("/health", false),
        "health-path": link("/health/{*path}", true),
        "prometheus": link("/prometheus", false),
    }}))
}

async fn health(State(api): State<Arc<Api>>) -> Response {
    let (status, word) =
        if api.is_ready() { (StatusCode::OK, "UP") } else { (StatusCode::SERVICE_UNAVAILABLE, "OUT_OF_SERVICE") };
    (status, as_actuator(&health_of(word, &api.cluster()))).into_response()
}

/// Lists nodes with wrong clocks but does not report the node as unhealthy because of them. The cluster works with wrong
/// clocks, and otherwise one wrong clock would take all other nodes out of service.
fn health_of(status: &str, cluster: &Cluster) -> Value {
    let skewed = cluster.peers.iter().filter(|peer| peer.skewed);
    let skewed: Vec<&str> = skewed.map(|peer| peer.address.as_str()).collect();
    match skewed[..] {
        [] => json!({"status": status}),
        _ => json!({"status": status, "details": {"clockSkewed": skewed}}),
    }
}

fn as_actuator(body: &Value) -> Response {
    ([(CONTENT_TYPE, "application/vnd.spring-boot.actuator.v3+json")], body.to_string()).into_response()
}

async fn no_configurations() -> Response {
    let data = "Current functionMode is `naming`, config module is disabled";
    let body = json!({"code": 40_001, "message": "API function disabled.", "data": data});
    (StatusCode::NOT_IMPLEMENTED, Json(body)).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        engine::membership::Peer,
        model::{Incarnation, NodeId},
        wire::peer::{Phase, Regard},
    };

    #[test]
    fn a_node_with_a_wrong_clock_is_listed_and_the_status_stays_up() {
        let this = Incarnation { node: NodeId(1), since: 1 };
        let peer = |address: &str, skewed| Peer {
            state: Regard::Up,
            phase: Phase::Serving,
            skewed,
            ..Peer::unheard(address.into())
        };
        let peers = vec![peer("n1:1", false), peer("n2:1", true)];
        let mut cluster = Cluster { this, address: "own:1".into(), phase: Phase::Serving, peers };
        assert_eq!(health_of("UP", &cluster), json!({"status": "UP", "details": {"clockSkewed": ["n2:1"]}}));
        cluster.peers.pop();
        assert_eq!(health_of("UP", &cluster), json!({"status": "UP"}));
    }
}
