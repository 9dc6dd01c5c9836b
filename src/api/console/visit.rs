//! One request for a page: who asks, in which language, and what the public API answers this visitor.

use std::sync::Arc;

use askama::Template;
use axum::{
    body::{Body, to_bytes},
    extract::FromRequestParts,
    http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode, Uri, header, request::Parts},
    response::{Html, IntoResponse, Redirect, Response},
    routing::{MethodRouter, get},
};
use compact_str::CompactString;
use serde::{Deserialize, de::DeserializeOwned};
use thiserror::Error;
use tower::ServiceExt;

use crate::{
    api::{
        console::{
            Console,
            frame::{Frame, Section, url},
            texts::{LANGUAGE_COOKIE, Texts},
        },
        http::{ClientAddress, session_token},
    },
    auth::{AuthError, AuthMode, Credentials, Principal},
    engine::acl::OperationId,
};

/// Headers of the browser that the API uses: for its protection against other sites, and for the audit trail.
const PASSED_ON: [HeaderName; 2] = [header::HOST, header::USER_AGENT];

/// Why a page cannot be shown.
#[derive(Debug, Error)]
pub(super) enum PageError {
    /// The API refused a request.
    #[error("{message}")]
    Api {
        /// The status of its response.
        status: StatusCode,
        /// What it says.
        message: String,
    },
    /// The page cannot be rendered, or the API has another form than the page expects.
    #[error("this page has an error: {0}")]
    Page(String),
}

impl PageError {
    /// Whether what was asked for does not exist.
    pub(super) fn is_not_found(&self) -> bool {
        matches!(self, Self::Api { status: StatusCode::NOT_FOUND, .. })
    }
}

impl From<askama::Error> for PageError {
    fn from(error: askama::Error) -> Self {
        Self::Page(error.to_string())
    }
}

/// A page, or why it cannot be shown.
pub(super) type Page = Result<String, PageError>;

/// The response of the Nacos API.
#[derive(Deserialize)]
pub(super) struct Wrapped<T> {
    pub(super) data: T,
}

/// A request for a page by somebody who may use the console.
pub(super) struct Visit {
    pub(super) console: Arc<Console>,
    pub(super) text: &'static Texts,
    /// The name of the user. None if nobody has to log in.
    pub(super) user: Option<CompactString>,
    /// Whether the visitor may do everything.
    pub(super) is_admin: bool,
    pub(super) uri: Uri,
    params: Vec<(String, String)>,
    headers: HeaderMap,
    principal: Principal,
}

/// The parameters in the query of a URL.
pub(super) fn params(uri: &Uri) -> Vec<(String, String)> {
    form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).into_owned().collect()
}

impl FromRequestParts<Arc<Console>> for Visit {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, console: &Arc<Console>) -> Result<Self, Response> {
        let mut params = params(&parts.uri);
        if let Some(chosen) = params.extract_if(.., |(name, _)| name == "language").last() {
            // The cookie remembers it, so the URL can be shared.
            let target = url(parts.uri.path(), params.iter().map(|(name, value)| (name.as_str(), value.as_str())));
            let cookie =
                format!("{LANGUAGE_COOKIE}={}; Path=/; Max-Age=31536000; SameSite=Lax", Texts::of(&chosen.1).code);
            return Err(([(header::SET_COOKIE, cookie)], Redirect::to(&target)).into_response());
        }
        let token = session_token(&parts.headers);
        let login = token.map_or(Credentials::None, Credentials::Token);
        let principal = console.authorizer.authenticate_token(login, ClientAddress::of(&parts.extensions));
        let authorized = match token {
            // Nobody refuses somebody who is about to log in, so the audit trail does not have it.
            None if console.authorizer.mode() == AuthMode::On => Err(AuthError::NoLogin),
            _ => principal.require_login(OperationId::GetCluster),
        };
        authorized.map_err(|why| match why {
            AuthError::NoLogin | AuthError::Token(_) | AuthError::Denied(_) => {
                let wanted = parts.uri.path_and_query().map_or("", |wanted| wanted.as_str());
                Redirect::to(&url("/console/login", [("to", wanted)])).into_response()
            }
            why => (StatusCode::SERVICE_UNAVAILABLE, why.to_string()).into_response(),
        })?;
        let mut headers = HeaderMap::new();
        for name in PASSED_ON {
            headers.extend(parts.headers.get(&name).map(|value| (name, value.clone())));
        }
        if let Some(token) = token.and_then(|token| token.parse().ok()) {
            headers.insert("accesstoken", token);
        }
        let text = Texts::for_browser(&parts.headers);
        headers.insert(header::ACCEPT_LANGUAGE, HeaderValue::from_static(text.code));
        Ok(Self {
            text,
            console: console.clone(),
            user: principal.user(),
            is_admin: principal.is_admin(),
            uri: parts.uri.clone(),
            params,
            headers,
            principal,
        })
    }
}

impl Visit {
    /// The parameter `name` of the page, trimmed. Empty if it is missing.
    pub(super) fn param(&self, name: &str) -> &str {
        self.params.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value.trim())
    }

    /// All values of a parameter.
    pub(super) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.params.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// The id of the namespace that the page is about.
    pub(super) fn namespace(&self) -> &str {
        Some(self.param("namespace")).filter(|given| !given.is_empty()).unwrap_or("public")
    }

    /// The number of the page of a list, from 1.
    pub(super) fn page_number(&self) -> usize {
        self.param("page").parse().unwrap_or(1).max(1)
    }

    /// What the API answers this visitor to a GET request.
    pub(super) async fn ask<'a, T: DeserializeOwned>(
        &self,
        path: &str,
        query: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<T, PageError> {
        let mut request =
            Request::get(url(path, query)).body(Body::empty()).map_err(|error| PageError::Page(error.to_string()))?;
        *request.headers_mut() = self.headers.clone();
        request.extensions_mut().insert(ClientAddress(self.principal.address()));
        let response = self.console.api.clone().oneshot(request).await.unwrap_or_else(|never| match never {});
        let status = response.status();
        let broken = |error: &dyn std::fmt::Display| PageError::Page(format!("{path}: {error}"));
        let body = to_bytes(response.into_body(), usize::MAX).await.map_err(|error| broken(&error))?;
        if !status.is_success() {
            return Err(PageError::Api { status, message: message(&body) });
        }
        serde_json::from_slice(&body).map_err(|error| broken(&error))
    }

    /// Like [`Visit::ask`], for operations of the Nacos API.
    pub(super) async fn ask_nacos<'a, T: DeserializeOwned>(
        &self,
        path: &str,
        query: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<T, PageError> {
        self.ask::<Wrapped<T>>(path, query).await.map(|answer| answer.data)
    }

    /// The parts that all pages have.
    pub(super) fn frame(&self, section: Section, title: impl Into<String>) -> Frame<'_> {
        Frame::new(self, section, title.into())
    }
}

/// The message in an error of the API. Some operations answer plain text.
fn message(body: &[u8]) -> String {
    #[derive(Deserialize)]
    struct Fault {
        message: String,
        /// The API of Nacos has the reason here, if it is a text.
        data: Option<serde_json::Value>,
    }
    match serde_json::from_slice::<Fault>(body) {
        Ok(Fault { data: Some(serde_json::Value::String(reason)), .. }) => reason,
        Ok(Fault { message, .. }) => message,
        Err(_) => String::from_utf8_lossy(body).into_owned(),
    }
}

#[derive(Template)]
#[template(path = "error.html")]
struct ErrorPage<'a> {
    frame: Frame<'a>,
    message: &'a str,
}

/// A route for a page.
pub(super) fn page<F, R>(render: F) -> MethodRouter<Arc<Console>>
where
    F: Fn(Arc<Visit>) -> R + Clone + Send + Sync + 'static,
    R: Future<Output = Page> + Send,
{
    get(move |visit: Visit| {
        let (visit, render) = (Arc::new(visit), render.clone());
        async move {
            let error = match render(visit.clone()).await {
                Ok(page) => return (axum::Extension(visit.principal.party()), Html(page)).into_response(),
                Err(error) => error,
            };
            let (status, title) = match error {
                PageError::Api { status: StatusCode::FORBIDDEN, .. } => {
                    (StatusCode::FORBIDDEN, visit.text.no_permission)
                }
                PageError::Api { status: StatusCode::NOT_FOUND, .. } => (StatusCode::NOT_FOUND, visit.text.not_found),
                PageError::Api { status, .. } => (status, visit.text.failed),
                PageError::Page(_) => (StatusCode::INTERNAL_SERVER_ERROR, visit.text.failed),
            };
            let shown = ErrorPage { frame: visit.frame(Section::None, title), message: &error.to_string() }.render();
            (status, Html(shown.unwrap_or_else(|error| error.to_string()))).into_response()
        }
    })
}
