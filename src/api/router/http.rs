//! Builds the router from the route tables, and takes a request through the steps that all routes
//! share.

use std::{future::ready, pin::pin, sync::Arc, time::Duration};

use axum::{
    http::{Method, StatusCode},
    response::Response,
};
use futures_util::{FutureExt, future::BoxFuture};
use roster_engine::{acl::Need, serving::Clients};
use roster_model::{ContextPath, Language};
use roster_runtime::metrics::{HttpCounter, UNKNOWN};
use roster_schema::ErrorCode;
use roster_wire::peer::Phase;

use crate::{
    http::{
        Api, ApiError, ApiResult, ApiVersion, Handler, Request, RouterBuilder, STARTING,
        SharedHandler, TIMED_OUT,
        catch_up::CatchUp,
        context::{Context, language},
        in_time,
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

/// The routes of the HTTP API with their handlers. Each request is counted in the metrics.
pub fn http_router(api: &Arc<Api>) -> RouterBuilder {
    let mut router = RouterBuilder::new(fallback(api, unknown_path), fallback(api, unknown_method));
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

        let handler: SharedHandler = Arc::new(Endpoint::new(api, route));
        for path in full_paths(route, &api.settings.context) {
            router.add(route.method, &path, &handler);
        }
    }
    router
}

/// The paths at which a route is served.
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

/// A route of a node. It wraps [`serve`] with the guard of the Nacos API, the timeout and the
/// request metrics.
struct Endpoint {
    api: Arc<Api>,
    route: &'static Route,
    counter: HttpCounter,
    time_limit: Duration,
}

impl Endpoint {
    fn new(api: &Arc<Api>, route: &'static Route) -> Self {
        let api_label = match route.handler {
            RouteHandler::Nacos(version, _) => version.name(),
            RouteHandler::Native(_) => "native",
            RouteHandler::Public(_) => NO_API,
        };
        let operation = route.operation.name();
        Self {
            api: api.clone(),
            route,
            counter: api.metrics.http(operation, api_label, route.path),
            time_limit: api.settings.timeout.max(route.timeout),
        }
    }
}

impl Handler for Endpoint {
    fn respond(&self, request: Request) -> BoxFuture<'_, Response> {
        let Self { api, route, .. } = self;
        if let RouteHandler::Nacos(..) = route.handler
            && let Some(rejection) = nacos::rejection(api, &request)
        {
            return Box::pin(ready(rejection));
        }

        let in_flight = self.counter.begin(request.method().as_str());
        // For the response to a timeout. It is read now, because `serve` takes the request.
        let native_language = route.is_native().then(|| language(request.headers()));
        Box::pin(async move {
            let response = in_time(self.time_limit, pin!(serve(api, route, request)))
                .await
                .unwrap_or_else(|| timeout_response(native_language));
            in_flight.answered(response.status().as_u16());
            response
        })
    }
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

/// Authenticates a request, reads its parameters, runs its handler, and writes the audit log.
/// Public pages skip all of this but their handler.
async fn serve(api: &Arc<Api>, route: &'static Route, request: Request) -> Response {
    let format = match route.handler {
        RouteHandler::Public(page) => {
            let address = request.body().sender.address;
            let (head, _) = request.into_parts();
            return page(api, &head, address).await;
        }
        RouteHandler::Nacos(..) => BodyFormat::of(request.headers()),
        RouteHandler::Native(_) => match reject_while_loading(api, route) {
            Ok(()) => Some(BodyFormat::Json),
            Err(error) => return error.response(language(request.headers())),
        },
    };

    // This comes before the authentication, because the sender's user or role may be new too.
    // Strangers cannot multiply the leader's work: all who wait share one request to it.
    let catch_up = CatchUp::of(route, request.headers());
    if let Some(catch_up) = catch_up
        && !api.group.is_alone_and_current()
    {
        Box::pin(catch_up.wait(api)).await;
    }
    if let Some(rejection) = nacos::reject_second_admin(api, route) {
        return rejection;
    }

    let context = match Context::open(api.clone(), route, request, format).await {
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
fn fallback(api: &Arc<Api>, respond: fn(&Api, &Request) -> Response) -> SharedHandler {
    let counter = api.metrics.http("unknown", NO_API, UNKNOWN);
    let api = api.clone();
    Arc::new(move |request: Request| {
        let response = nacos::rejection(&api, &request).unwrap_or_else(|| {
            let counting = counter.begin(request.method().as_str());
            let response = respond(&api, &request);
            counting.answered(response.status().as_u16());
            response
        });
        ready(response).boxed()
    })
}
