//! The web console: pages for people who operate a registry.
//!
//! The console is a client of the public API. To render a page, it sends requests to the handlers of the API in the same process,
//! with the login of the visitor (`visit.rs`). So it can show and change nothing that the API does not allow. Changes are requests
//! of the browser to the API (`assets/console.js`). Pages have no state: each one is in its URL.

mod accounts;
mod assets;
mod audit;
mod changes;
mod clients;
mod cluster;
mod configs;
mod frame;
mod history;
mod login;
mod namespaces;
mod overview;
mod problems;
mod sentence;
mod service;
mod services;
mod texts;
mod visit;

use std::{sync::Arc, time::Duration};

use axum::{
    Router,
    extract::{DefaultBodyLimit, Request, State},
    http::{HeaderValue, StatusCode, header},
    middleware::{self, Next},
    response::Response,
    routing::{get, post},
};

use crate::{
    api::{
        console::visit::page,
        http::{HttpSettings, in_time},
    },
    auth::Authorizer,
};

/// Where the pages are.
const ROOT: &str = "/console/";
/// Limit for the form of the login page, in bytes.
const FORM_BYTES: usize = 16 * 1024;
/// Pages load nothing from other hosts, run only the script of the console, and cannot be shown inside other pages.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// What all pages need.
pub(crate) struct Console {
    /// The handlers of the public API.
    api: Router,
    authorizer: Arc<Authorizer>,
    /// The path prefix of the Nacos API.
    context: String,
}

/// Adds the console to the public API. The root and the context path show its first page.
pub fn router(api: Router, authorizer: Arc<Authorizer>, settings: &HttpSettings) -> Router {
    let context = &settings.context;
    let console = Arc::new(Console { api: api.clone(), authorizer, context: context.prefix().to_owned() });
    let first = context.and_root().flat_map(|prefix| ["/", "/index.html"].map(|path| format!("{prefix}{path}")));
    let pages = first
        .fold(Router::new(), |pages, path| pages.route(&path, page(overview::show)))
        .route(ROOT, page(overview::show))
        .route("/console/services", page(services::show))
        .route("/console/service", page(service::show))
        .route("/console/service/change", page(changes::show))
        .route("/console/history", page(history::show))
        .route("/console/configs", page(configs::list))
        .route("/console/config", page(configs::show))
        .route("/console/problems", page(problems::show))
        .route("/console/cluster", page(cluster::show))
        .route("/console/namespaces", page(namespaces::show))
        .route("/console/users", page(accounts::show))
        .route("/console/account", page(accounts::own))
        .route("/console/audit", page(audit::show))
        .route("/console/login", get(login::show).post(login::log_in))
        .route("/console/logout", post(login::log_out))
        .with_state(console)
        .layer(DefaultBodyLimit::max(FORM_BYTES))
        .layer(middleware::from_fn_with_state(settings.timeout, protected))
        .route("/console/assets/{name}", get(assets::serve));
    let without_slash = [context.prefix(), "/console"].into_iter().filter(|path| !path.is_empty());
    without_slash.fold(api.merge(pages), |all, path| {
        let location = format!("{path}/");
        all.route(path, get(|| async { (StatusCode::FOUND, [(header::LOCATION, location)]) }))
    })
}

async fn protected(State(timeout): State<Duration>, request: Request, next: Next) -> Response {
    let mut response = in_time(timeout, next.run(request)).await;
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::REFERRER_POLICY, "same-origin"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-store"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}
