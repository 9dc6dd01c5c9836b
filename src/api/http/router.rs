//! Builds the router from the route tables, and takes a request through the steps that all routes
//! share.

use std::{sync::Arc, time::Duration};

use axum::{
    Router,
    extract::Request,
    handler::Handler,
    http::{Method as HttpMethod, StatusCode, Uri},
    response::Response,
    routing::on,
};
use futures_util::future::BoxFuture;
use roster_engine::acl::{Need, Scope};
use roster_runtime::metrics::UNKNOWN;
use roster_schema::ErrorCode;
use tokio::time::timeout;

use crate::{
    http::{
        Api, ApiError, TIMED_OUT,
        context::{Context, language},
        pages,
        params::BodyFormat,
        route::{Method, Route, RouteHandler},
        timed_out,
    },
    nacos::{http as nacos, http::ApiVersion},
    native,
};

/// Metrics label for paths that do not belong to a version of the Nacos API.
const NO_GENERATION: &str = "none";

/// The only handler type that axum gets. Its generic machinery would be compiled again for each
/// other one.
#[derive(Clone)]
pub struct BoxHandler(Arc<dyn Fn(Request) -> BoxFuture<'static, Response> + Send + Sync>);

impl BoxHandler {
    /// Wraps a function that answers requests.
    pub fn new(
        handler: impl Fn(Request) -> BoxFuture<'static, Response> + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(handler))
    }

    /// Makes `router` answer requests with this `method` and `path` with this handler.
    pub fn mount(&self, router: Router, method: Method, path: &str) -> Router {
        router.route(path, on(method.filter(), self.clone()))
    }
}

impl Handler<(), ()> for BoxHandler {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, (): ()) -> Self::Future {
        self.0(request)
    }
}

/// All routes of the HTTP API.
pub(super) fn routes() -> impl Iterator<Item = &'static Route> {
    nacos::routes().chain(native::ROUTES).chain(pages::ROUTES)
}

/// How long a read of configs waits for changes that other nodes have acknowledged.
const LEADER_WAIT: Duration = Duration::from_millis(500);

/// The router of the HTTP API. Each request is counted in the metrics.
pub fn router(api: &Arc<Api>) -> Router {
    let mut router = Router::new();
    let context = &api.settings.context;
    for route in routes().filter(|route| nacos::is_enabled(route, &api.settings)) {
        let (name, version, prefixes) = match route.handler {
            RouteHandler::Nacos(version, _) => (
                route.operation.name(),
                version.name(),
                nacos::prefixes(route, context),
            ),
            RouteHandler::Native(_) => ("native", NO_GENERATION, vec![""]),
            RouteHandler::Public(_) if route.path == pages::METRICS => {
                ("metrics", NO_GENERATION, vec![""])
            }
            RouteHandler::Public(_) => ("page", NO_GENERATION, context.and_root().collect()),
        };
        let is_public = matches!(route.handler, RouteHandler::Public(_));
        assert!(
            !is_public || route.operation.need() == Need::Nothing,
            "{} checks no permission",
            route.path
        );
        let handler = handler(api, route, name, version);
        // Full paths are faster than a nested router, which splits and joins the path of each
        // request.
        for path in prefixes
            .into_iter()
            .map(|prefix| format!("{prefix}{}", route.path))
        {
            // Only these versions accept a slash at the end.
            if let RouteHandler::Nacos(ApiVersion::V1 | ApiVersion::V2, _) = route.handler {
                router = handler.mount(router, route.method, &format!("{path}/"));
            }
            router = handler.mount(router, route.method, &path);
        }
    }
    // Without `with_state`, axum would turn the handler into a service for each request.
    router
        .fallback(fallback(api, nacos::unknown))
        .method_not_allowed_fallback(fallback(api, nacos::unknown_method))
        .with_state(())
}

/// Wraps [`serve`] for one route with the guard of the Nacos API, the timeout and the request
/// metrics. `name` and `version` are labels of these metrics.
fn handler(
    api: &Arc<Api>,
    route: &'static Route,
    name: &'static str,
    version: &'static str,
) -> BoxHandler {
    let counter = api.metrics.http(name, version, route.path);
    let api = api.clone();
    let limit = api.settings.timeout.max(route.timeout);
    BoxHandler::new(move |request| {
        let api = api.clone();
        let counter = counter.clone();
        Box::pin(async move {
            if let RouteHandler::Nacos(..) = route.handler
                && let Some(refusal) = nacos::refusal(&api, &request)
            {
                return refusal;
            }
            let counting = counter.begin(request.method().as_str());
            let native_language = route.is_native().then(|| language(request.headers()));
            let response = timeout(limit, serve(api, route, request))
                .await
                .unwrap_or_else(|_| {
                    let error =
                        ApiError::new(StatusCode::REQUEST_TIMEOUT, ErrorCode::OutcomeUnknown)
                            .because(TIMED_OUT);
                    native_language.map_or_else(timed_out, |language| error.response(language))
                });
            counting.answered(response.status().as_u16());
            response
        })
    })
}

/// Authenticates a request, reads its parameters, runs its handler, and writes the audit trail.
/// Public pages skip all of this but their handler. A read of configs first waits briefly until
/// this node has caught up with the Raft leader.
async fn serve(api: Arc<Api>, route: &'static Route, request: Request) -> Response {
    let format = match route.handler {
        RouteHandler::Public(page) => return page(&api, &request),
        RouteHandler::Nacos(..) => BodyFormat::of(request.headers()),
        RouteHandler::Native(_) => match native::refuse_while_loading(&api, route) {
            Ok(()) => Some(BodyFormat::Json),
            Err(error) => return error.response(language(request.headers())),
        },
    };
    let context = match Context::open(api, route, request, format).await {
        Ok(context) => context,
        Err(refusal) => return refusal,
    };
    if let Need::Read(Scope::Config | Scope::Configs) = route.operation.need()
        && context.api.group.has_leader()
    {
        // Behind a load balancer, tools read at another node what they have just written. Without a
        // leader, this node answers alone.
        let _ = Box::pin(timeout(LEADER_WAIT, context.api.group.catch_up())).await;
    }
    let response = match route.handler {
        RouteHandler::Nacos(version, operation) => {
            nacos::respond(&context, route, version, operation).await
        }
        RouteHandler::Native(run) => {
            let result = match native::check_names(&context, route) {
                Ok(()) => run(&context).await,
                Err(error) => Err(error),
            };
            result.unwrap_or_else(|error| error.response(context.language()))
        }
        RouteHandler::Public(_) => unreachable!("answered above"),
    };
    context.close(response).await
}

/// The handler for requests with an unknown path or method. It answers with `respond` unless the
/// guard of the Nacos API refuses first, and counts the request.
fn fallback(api: &Arc<Api>, respond: fn(&Api, &HttpMethod, &Uri) -> Response) -> BoxHandler {
    let counter = api.metrics.http("unknown", NO_GENERATION, UNKNOWN);
    let api = api.clone();
    BoxHandler::new(move |request| {
        let response = nacos::refusal(&api, &request).unwrap_or_else(|| {
            let counting = counter.begin(request.method().as_str());
            let response = respond(&api, request.method(), request.uri());
            counting.answered(response.status().as_u16());
            response
        });
        Box::pin(std::future::ready(response))
    })
}
