//! Mounts functions that answer requests in axum's router.

use std::sync::Arc;

use axum::{Router, body::Body, handler::Handler, response::Response, routing::on};
use futures_util::future::BoxFuture;

use crate::http::{Request, RequestBody, route::Method};

/// The only handler type that axum gets. Its generic machinery would be compiled again for each
/// other one. It also makes sure that each route gets its body as a [`RequestBody`].
#[derive(Clone)]
pub struct BoxHandler(Arc<dyn Fn(Request) -> BoxFuture<'static, Response> + Send + Sync>);

impl BoxHandler {
    /// Wraps a function that answers requests.
    pub fn new(
        handler: impl Fn(Request) -> BoxFuture<'static, Response> + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(handler))
    }

    /// Answers a request.
    pub fn respond(&self, request: Request) -> BoxFuture<'static, Response> {
        self.0(request)
    }

    /// Makes `router` answer requests with this `method` and `path` with this handler.
    pub fn mount(&self, router: Router, method: Method, path: &str) -> Router {
        router.route(path, on(method.filter(), self.clone()))
    }
}

impl Handler<(), ()> for BoxHandler {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request<Body>, (): ()) -> Self::Future {
        self.0(request.map(RequestBody::from))
    }
}
