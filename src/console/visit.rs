//! A request for a page: its principal and language, and calls of the public API in the name of the visitor.

use std::sync::Arc;

use askama::Template;
use axum::{
    body::Body,
    http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode, Uri, header, request::Parts},
    response::{Html, IntoResponse, Redirect, Response},
};
use compact_str::CompactString;
use roster_api::http::{ClientAddress, agent, session_token};
use roster_auth::{AuthError, AuthMode, Credentials, Principal};
use roster_engine::acl::OperationId;
use roster_model::{DEFAULT_NAMESPACE, ResourceKind, ServiceKey};
use serde::de::DeserializeOwned;
use serde_json::Value;
use thiserror::Error;

use crate::{
    Console, Renderer,
    frame::{Frame, Section, url},
    namespaces::all_namespaces,
    texts::{LANGUAGE_COOKIE, Texts},
    translation::translate,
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
    /// Whether the API answered with status 404.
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
pub(super) type PageResult = Result<String, PageError>;

/// A request for a page by somebody who may use the console.
pub(super) struct Visit {
    pub(super) console: Arc<Console>,
    pub(super) text: &'static Texts,
    /// The name of the user. None if nobody has to log in.
    pub(super) user: Option<CompactString>,
    /// Whether the visitor may do everything.
    pub(super) is_admin: bool,
    pub(super) uri: Uri,
    /// The namespace of pages that name none: the first one that the visitor may read.
    pub(super) home: String,
    params: Vec<(String, String)>,
    headers: HeaderMap,
    pub(super) principal: Principal,
}

/// The parameters in the query of a URL.
pub(super) fn params(uri: &Uri) -> Vec<(String, String)> {
    form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).into_owned().collect()
}

impl Visit {
    /// Authenticates the visitor by the session cookie, and chooses the language. `Err` is the response to send instead
    /// of the page: a redirect to the login, status 503, or a redirect that moves the parameter `language` into a
    /// cookie.
    fn new(console: &Arc<Console>, parts: &Parts) -> Result<Self, Box<Response>> {
        let mut params = params(&parts.uri);
        if let Some(chosen) = params.extract_if(.., |(name, _)| name == "language").last() {
            // The cookie remembers it, so the URL can be shared.
            let target = url(parts.uri.path(), params.iter().map(|(name, value)| (name.as_str(), value.as_str())));
            let cookie =
                format!("{LANGUAGE_COOKIE}={}; Path=/; Max-Age=31536000; SameSite=Lax", Texts::of(&chosen.1).code);
            return Err(([(header::SET_COOKIE, cookie)], Redirect::to(&target)).into_response().into());
        }
        let token = session_token(&parts.headers);
        let login = token.map_or(Credentials::None, Credentials::Token);
        let principal = console.authorizer.authenticate_token(login, ClientAddress::of(&parts.extensions));
        let principal = principal.with_agent(agent(&parts.headers));
        let authorized = match token {
            // A visitor without a token is about to log in. Skip the check, so that no refusal is recorded.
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
            home: DEFAULT_NAMESPACE.to_owned(),
            params,
            headers,
            principal,
        })
    }

    /// The parameter `name` of the page, trimmed. Empty if it is missing.
    pub(super) fn param(&self, name: &str) -> &str {
        self.params.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value.trim())
    }

    /// All values of the query parameter `name`, as they are in the URL. Unlike `param`, this does not trim them.
    pub(super) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.params.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// The parameter `namespace`, or the visitor's home namespace if it is missing.
    pub(super) fn namespace(&self) -> &str {
        Some(self.param("namespace")).filter(|given| !given.is_empty()).unwrap_or(&self.home)
    }

    /// The address of this node, as the browser knows it.
    pub(super) fn host(&self) -> &str {
        let host = self.headers.get(header::HOST).and_then(|host| host.to_str().ok());
        host.or(self.uri.authority().map(|authority| authority.as_str())).unwrap_or_default()
    }

    /// Whether the visitor may change the instances of a service. Pages have no buttons that the API would refuse.
    pub(super) fn may_change(&self, namespace: &str, group: &str, service: &str) -> bool {
        let service = ServiceKey::new(namespace, group, service);
        service.is_ok_and(|service| self.principal.filter(OperationId::OverrideInstance, service).is_some())
    }

    /// Sets `home`, the namespace for URLs that name none. It stays the default namespace if the visitor may read
    /// services there. Otherwise it is the first one in which the visitor may read services, or else configs.
    async fn find_home(&mut self) {
        if self.principal.reads_some(ResourceKind::Services, Some(DEFAULT_NAMESPACE)) {
            return;
        }
        // A page that needs the namespaces asks again, and shows the error.
        let all = all_namespaces(self).await.unwrap_or_default();
        let with_services = all.iter().find(|one| self.principal.reads_some(ResourceKind::Services, Some(&one.id)));
        if let Some(first) = with_services.or(all.first()) {
            self.home.clone_from(&first.id);
        }
    }

    /// The parameter `page` of a paged list, from 1. It is 1 if the parameter is missing or invalid.
    pub(super) fn page_number(&self) -> usize {
        self.param("page").parse().unwrap_or(1).max(1)
    }

    /// Sends a GET request to the API with the visitor's permissions, and parses the response.
    pub(super) async fn ask<'a, T: DeserializeOwned>(
        &self,
        path: &str,
        query: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<T, PageError> {
        T::deserialize(&self.get(url(path, query)).await?).map_err(|error| broken(path, &error))
    }

    /// Calls the API like [`Visit::ask`], but returns `None` for status 404, by which operations report that the flight
    /// recorder is off.
    pub(super) async fn ask_if_recorded<'a, T: DeserializeOwned>(
        &self,
        path: &str,
        query: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Option<T>, PageError> {
        match self.ask(path, query).await {
            Err(error) if error.is_not_found() => Ok(None),
            answer => answer.map(Some),
        }
    }

    /// Sends a GET request to the Nacos API with the visitor's permissions, and parses the member `data` of the
    /// response, in which that API wraps its results.
    pub(super) async fn ask_nacos<'a, T: DeserializeOwned>(
        &self,
        path: &str,
        query: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<T, PageError> {
        T::deserialize(&self.get(url(path, query)).await?["data"]).map_err(|error| broken(path, &error))
    }

    /// Sends a GET request to the API in this process, as the visitor. A status other than 2xx becomes
    /// `PageError::Api`. Returns a `Value`, so that the JSON parser is not compiled again for each type of response.
    async fn get(&self, url: String) -> Result<Value, PageError> {
        let mut request = Request::get(&url).body(Body::empty()).map_err(|error| broken(&url, &error))?;
        *request.headers_mut() = self.headers.clone();
        request.extensions_mut().insert(ClientAddress(self.principal.address()));
        let (status, body) = self.console.call(request).await;
        let body = body.map_err(|error| broken(&url, &error))?;
        if !status.is_success() {
            return Err(PageError::Api { status, message: message(&body) });
        }
        serde_json::from_slice(&body).map_err(|error| broken(&url, &error))
    }
}

/// The error for a call of `path` that failed inside the console, for example because the response has an unexpected
/// form.
fn broken(path: &str, error: &dyn std::fmt::Display) -> PageError {
    PageError::Page(format!("{path}: {error}"))
}

/// The message in an error of the API. The Nacos API has it in `data`, and some operations answer plain text.
fn message(body: &[u8]) -> String {
    let error: Value = serde_json::from_slice(body).unwrap_or_default();
    let message = error["data"].as_str().or(error["message"].as_str());
    message.map_or_else(|| String::from_utf8_lossy(body).into_owned(), str::to_owned)
}

#[derive(Template)]
#[template(path = "error.html")]
struct ErrorPage<'a> {
    frame: Frame<'a>,
    message: &'a str,
}

/// Answers a request for a page: authenticates the visitor, calls `render`, and turns its error into a translated error
/// page.
pub(super) async fn serve(console: Arc<Console>, request: Request<Body>, render: Renderer) -> Response {
    let mut visit = match Visit::new(&console, &request.into_parts().0) {
        Ok(visit) => visit,
        Err(response) => return *response,
    };
    visit.find_home().await;
    let error = match render(&visit).await {
        Ok(page) => return (axum::Extension(visit.principal.party()), Html(page)).into_response(),
        Err(error) => error,
    };
    let (status, title) = match error {
        PageError::Api { status: StatusCode::FORBIDDEN, .. } => (StatusCode::FORBIDDEN, visit.text.no_permission),
        PageError::Api { status: StatusCode::NOT_FOUND, .. } => (StatusCode::NOT_FOUND, visit.text.not_found),
        PageError::Api { status, .. } => (status, visit.text.failed),
        PageError::Page(_) => (StatusCode::INTERNAL_SERVER_ERROR, visit.text.failed),
    };
    let shown = ErrorPage {
        frame: visit.frame(Section::None, title),
        message: &translate(visit.text, status, &error.to_string()),
    }
    .render();
    (status, Html(shown.unwrap_or_else(|error| error.to_string()))).into_response()
}
