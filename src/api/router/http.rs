//! Builds the router from the route tables, and takes a request through the steps that all routes
//! share.

use std::sync::Arc;

use axum::{
    Router,
    http::{Method, StatusCode},
    response::Response,
};
use roster_engine::{acl::Need, serving::Clients};
use roster_model::{ContextPath, Language};
use roster_runtime::metrics::UNKNOWN;
use roster_schema::ErrorCode;
use roster_wire::peer::Phase;
use tokio::time::timeout;

use crate::{
    http::{
        Api, ApiError, ApiResult, ApiVersion, BoxHandler, Request, STARTING, TIMED_OUT,
        catch_up::CatchUp,
        context::{Context, language},
        params::BodyFormat,
        route::{Route, RouteHandler, RouteTable},
        timed_out,
    },
    nacos::http as nacos,
    pages,
};

/// The label `api` in the metrics of paths that are in neither the Nacos API nor the native API.
const NO_API: &str = "none";

/// The beginning of the paths of Roster's own API.
const NATIVE_ROOT: &str = "/roster/v1";

/// All routes of the HTTP API, for [`Api::new`]. The caller passes those of Roster's own API,
/// because their crate depends on this one.
pub fn http_routes(native: &'static [Route]) -> RouteTable {
    let mut routes: Vec<&Route> = nacos::routes().collect();
    routes.extend(native);
    routes.extend(pages::ROUTES);
    RouteTable::new(routes)
}

/// The router of the HTTP API. Each request is counted in the metrics.
pub fn http_router(api: &Arc<Api>) -> Router {
    let mut router = Router::new();
    for route in api.routes.iter() {
        if !nacos::is_enabled(route, &api.settings) {
            continue;
        }
        let is_public = matches!(route.handler, RouteHandler::Public(_));
        assert!(
            !is_public || route.operation.need() == Need::Nothing,
            "{} checks no permission",
            route.path
        );

        let handler = handler(api, route);
        for path in full_paths(route, &api.settings.context) {
            router = handler.mount(router, route.method, &path);
        }
    }

    // Without `with_state`, axum would turn the handler into a service for each request.
    router
        .fallback(fallback(api, unknown_path))
        .method_not_allowed_fallback(fallback(api, unknown_method))
        .with_state(())
}

/// The paths at which a route is served. Full paths are faster than a nested router, which splits
/// and joins the path of each request.
fn full_paths(route: &Route, context: &ContextPath) -> Vec<String> {
    let prefixes = match route.handler {
        RouteHandler::Nacos(..) => nacos::prefixes(route, context),
        RouteHandler::Public(_) if route.path == pages::METRICS => vec![""],
        RouteHandler::Public(_) | RouteHandler::Native(_) => context.and_root().collect(),
    };

    let mut paths = Vec::new();
    for prefix in prefixes {
        // Only these versions accept a slash at the end.
        if let RouteHandler::Nacos(ApiVersion::V1 | ApiVersion::V2, _) = route.handler {
            paths.push(format!("{prefix}{}/", route.path));
        }
        paths.push(format!("{prefix}{}", route.path));
    }
    paths
}

/// Wraps [`serve`] for one route with the guard of the Nacos API, the timeout and the request
/// metrics.
fn handler(api: &Arc<Api>, route: &'static Route) -> BoxHandler {
    let api_label = match route.handler {
        RouteHandler::Nacos(version, _) => version.name(),
        RouteHandler::Native(_) => "native",
        RouteHandler::Public(_) => NO_API,
    };
    let counter = api
        .metrics
        .http(route.operation.name(), api_label, route.path);
    let time_limit = api.settings.timeout.max(route.timeout);

    let api = api.clone();
    BoxHandler::new(move |request| {
        let api = api.clone();
        let counter = counter.clone();
        Box::pin(async move {
            if let RouteHandler::Nacos(..) = route.handler
                && let Some(rejection) = nacos::rejection(&api, &request)
            {
                return rejection;
            }

            let in_flight = counter.begin(request.method().as_str());
            // For the response to a timeout. It is read now, because `serve` takes the request.
            let native_language = route.is_native().then(|| language(request.headers()));
            let response = timeout(time_limit, serve(api, route, request))
                .await
                .unwrap_or_else(|_| timeout_response(native_language));
            in_flight.answered(response.status().as_u16());
            response
        })
    })
}

/// The response to a request that took too long: an error of the native API in `native_language`,
/// or plain text for the other APIs.
fn timeout_response(native_language: Option<Language>) -> Response {
    let Some(language) = native_language else {
        return timed_out();
    };
    ApiError::new(StatusCode::REQUEST_TIMEOUT, ErrorCode::OutcomeUnknown)
        .because(TIMED_OUT)
        .response(language)
}

/// Authenticates a request, reads its parameters, runs its handler, and writes the audit trail.
/// Public pages skip all of this but their handler.
async fn serve(api: Arc<Api>, route: &'static Route, request: Request) -> Response {
    let format = match route.handler {
        RouteHandler::Public(page) => {
            let (head, _) = request.into_parts();
            return page(&api, &head).await;
        }
        RouteHandler::Nacos(..) => BodyFormat::of(request.headers()),
        RouteHandler::Native(_) => match reject_while_loading(&api, route) {
            Ok(()) => Some(BodyFormat::Json),
            Err(error) => return error.response(language(request.headers())),
        },
    };

    // This comes before the authentication, because the sender's user or role may be new too.
    // Strangers cannot multiply the leader's work: all who wait share one request to it.
    let catch_up = CatchUp::of(route, request.headers());
    if let Some(catch_up) = catch_up {
        Box::pin(catch_up.wait(&api)).await;
    }
    if let Some(rejection) = nacos::reject_second_admin(&api, route) {
        return rejection;
    }

    let context = match Context::open(api, route, request, format).await {
        Ok(context) => context,
        Err(rejection) => return rejection,
    };

    let response = match route.handler {
        RouteHandler::Nacos(version, operation) => {
            operation.respond(&context, route, version).await
        }
        RouteHandler::Native(run) => {
            let result = run(&context, route).await;
            result.unwrap_or_else(|error| context.error_response(error))
        }
        RouteHandler::Public(_) => unreachable!("answered above"),
    };
    context.close(response).await
}

/// Fails with status 503 until the node has the data of its cluster, unless the route is
/// marked `while_loading`.
fn reject_while_loading(api: &Api, route: &Route) -> ApiResult<()> {
    if route.while_loading || api.policy().clients != Clients::Defer {
        return Ok(());
    }

    // Loading ends by itself. A node that has not joined after that may need an operator.
    Err(ApiError::unavailable(match api.cluster().phase {
        Phase::Loading => STARTING,
        Phase::Serving | Phase::Leaving => {
            "this node has not joined its cluster yet; `roster doctor` says what it waits for"
        }
    }))
}

/// Whether the path of a request belongs to Roster's own API, with or without the context path.
fn has_native_path(api: &Api, request: &Request) -> bool {
    let path = request.uri().path();
    let path = api.settings.context.strip(path).unwrap_or(path);
    path.strip_prefix(NATIVE_ROOT)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The response to an unknown path, in the form of the API that the path belongs to.
fn unknown_path(api: &Api, request: &Request) -> Response {
    if !has_native_path(api, request) {
        return nacos::unknown(api, request);
    }
    ApiError::not_found(ErrorCode::PathNotFound)
        .with("path", request.uri().path())
        .response(language(request.headers()))
}

/// The same for a known path with a wrong method. `OPTIONS` succeeds in all APIs, and the router
/// adds the header `Allow`.
fn unknown_method(api: &Api, request: &Request) -> Response {
    if !has_native_path(api, request) || *request.method() == Method::OPTIONS {
        return nacos::unknown_method(api, request);
    }
    ApiError::new(StatusCode::METHOD_NOT_ALLOWED, ErrorCode::MethodNotAllowed)
        .with("path", request.uri().path())
        .with("method", request.method())
        .response(language(request.headers()))
}

/// The handler for requests with an unknown path or method. It answers with `respond` unless the
/// guard of the Nacos API rejects first, and counts the request.
fn fallback(api: &Arc<Api>, respond: fn(&Api, &Request) -> Response) -> BoxHandler {
    let counter = api.metrics.http("unknown", NO_API, UNKNOWN);
    let api = api.clone();
    BoxHandler::new(move |request| {
        let response = nacos::rejection(&api, &request).unwrap_or_else(|| {
            let counting = counter.begin(request.method().as_str());
            let response = respond(&api, &request);
            counting.answered(response.status().as_u16());
            response
        });
        Box::pin(std::future::ready(response))
    })
}
