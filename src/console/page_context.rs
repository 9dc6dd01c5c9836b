//! A request for a page: its principal and language, and calls of the public API in the name of the
//! visitor.

use std::sync::Arc;

use askama::Template;
use axum::{
    body::{Body, Bytes},
    http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, header, request::Parts},
    response::{Html, IntoResponse, Redirect, Response},
};
use compact_str::CompactString;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use roster_api::http::{Request, RequestBody, Sender, agent, cookies, session_token};
use roster_auth::{AuthError, AuthMode, Credentials, Principal};
use roster_engine::acl::OperationId;
use roster_model::{Action, DEFAULT_GROUP, DEFAULT_NAMESPACE, Language, ResourceKind, ServiceKey};
use roster_ops::configs::compare::compare;
use roster_schema::{
    ClusterVerdict, ConfigListParams, ConfigReference, ContentDiff, Endpoint, EndpointInput,
    EndpointMethod, EndpointRequest, ErrorCode, ErrorResponse, NamespaceEntry, NoInput,
    ServiceName, ServiceSearchParams, SortOrder, endpoints,
};
use thiserror::Error;

use crate::{
    Console, INDEX_PATHS, ROOT, Renderer,
    frame::{Frame, Section},
    links::url,
    widgets::Texts,
};

/// Headers of the browser that the API uses: for its protection against other sites, and for the
/// audit log.
const PASSED_ON: [HeaderName; 2] = [header::HOST, header::USER_AGENT];

/// The cookie with the language that the visitor chose.
const LANGUAGE_COOKIE: &str = "roster-language";
/// The cookie with the namespace that the visitor chose in the switch.
const NAMESPACE_COOKIE: &str = "roster-namespace";

/// Why a page cannot be shown.
#[derive(Debug, Error)]
pub(super) enum PageError {
    /// The API rejected a request.
    #[error("{}", .0.message)]
    Api(ErrorResponse),
    /// The page is only for changes that the visitor may not make.
    #[error("the visitor may not make this change")]
    Forbidden,
    /// The page cannot be rendered, or the API has another form than the page expects.
    #[error("this page has an error: {0}")]
    Page(String),
}

impl PageError {
    /// Whether the API rejected the request with this code.
    pub(super) fn is(&self, code: ErrorCode) -> bool {
        matches!(self, Self::Api(error) if error.reason == code)
    }
}

impl From<askama::Error> for PageError {
    fn from(error: askama::Error) -> Self {
        Self::Page(error.to_string())
    }
}

/// Turns a rejection with the code `absent` into `None`, for a page that only leaves out a part
/// then.
pub(super) fn none_if<T>(
    absent: ErrorCode,
    answer: Result<T, PageError>,
) -> Result<Option<T>, PageError> {
    match answer {
        Err(error) if error.is(absent) => Ok(None),
        answer => answer.map(Some),
    }
}

/// A page, or why it cannot be shown.
pub(super) type PageResult = Result<String, PageError>;

/// A request for a page by somebody who may use the console.
pub(super) struct PageContext {
    pub(super) console: Arc<Console>,
    pub(super) language: Language,
    /// The name of the user. None if nobody has to log in.
    pub(super) user: Option<CompactString>,
    /// Whether the visitor may do everything.
    pub(super) is_admin: bool,
    pub(super) uri: Uri,
    /// The namespace of pages that name none.
    pub(super) home: String,
    /// The namespaces in which the visitor may read something, the default one first. Empty while
    /// the node is loading.
    pub(super) namespaces: Vec<NamespaceEntry>,
    /// Whether the cluster works. `None` if the API does not say.
    pub(super) verdict: Option<ClusterVerdict>,
    /// The unread body of a POST.
    body: Mutex<Option<RequestBody>>,
    params: Vec<(String, String)>,
    headers: HeaderMap,
    pub(super) principal: Principal,
}

/// The parameters in the query of a URL.
pub(super) fn params(uri: &Uri) -> Vec<(String, String)> {
    form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes())
        .into_owned()
        .collect()
}

/// The decoded value of a cookie.
pub(super) fn cookie(headers: &HeaderMap, name: &str) -> Option<String> {
    cookies(headers)
        .flat_map(|pair| form_urlencoded::parse(pair.as_bytes()))
        .filter(|(key, _)| key == name)
        .map(|(_, value)| value.into_owned())
        .next()
}

/// The language for a request: the one that the visitor chose, or else the first known one in
/// `Accept-Language`.
pub(super) fn language_of(headers: &HeaderMap) -> Language {
    let accepted = headers
        .get(header::ACCEPT_LANGUAGE)
        .and_then(|value| value.to_str().ok());
    Language::accepted(
        cookie(headers, LANGUAGE_COOKIE)
            .as_deref()
            .or(accepted)
            .unwrap_or_default(),
    )
}

fn is_overview(uri: &Uri) -> bool {
    uri.path() == ROOT || INDEX_PATHS.contains(&uri.path())
}

/// If the URL has a choice of the visitor, the parameter `language` or `switch`, returns a redirect
/// that moves it into a cookie. So the choice stays, and URLs can be shared without it.
fn redirect_saving_preference(uri: &Uri, params: &[(String, String)]) -> Option<Response> {
    let (name, chosen) = params
        .iter()
        .rfind(|(name, _)| name == "language" || name == "switch")?;

    let cookie_name = if name == "language" {
        LANGUAGE_COOKIE
    } else {
        NAMESPACE_COOKIE
    };
    let value: String = form_urlencoded::byte_serialize(chosen.as_bytes()).collect();
    let cookie = format!("{cookie_name}={value}; Path=/; Max-Age=31536000; SameSite=Lax");

    let other_params = params
        .iter()
        .filter(|(other, _)| other != name)
        .map(|(name, value)| (name.as_str(), value.as_str()));
    // The overview ignores the cookie, so its URL must name the namespace.
    let namespace =
        (name == "switch" && is_overview(uri)).then_some(("namespace", chosen.as_str()));
    let redirect = Redirect::to(&url(uri.path(), other_params.chain(namespace)));
    Some(([(header::SET_COOKIE, cookie)], redirect).into_response())
}

/// Finds out from the session cookie who the visitor is. Fails if the visitor must log in first.
pub(super) fn authenticate(
    console: &Console,
    parts: &Parts,
    sender: &Sender,
) -> Result<Principal, AuthError> {
    let token = session_token(&parts.headers);
    let credentials = token.map_or(Credentials::None, Credentials::Token);
    let principal = console
        .ops
        .authorizer
        .authenticate_token(credentials, sender.address)
        .with_agent(agent(&parts.headers));

    // A visitor without a token is about to log in. Skip the check, so that no rejection is
    // recorded.
    if token.is_none() && console.ops.authorizer.mode() == AuthMode::On {
        return Err(AuthError::NoLogin);
    }
    principal.require_login(OperationId::GetCluster)?;
    Ok(principal)
}

/// Whether a login can help a visitor who is not let in.
fn needs_login(why: &AuthError) -> bool {
    matches!(
        why,
        AuthError::NoLogin | AuthError::Token(_) | AuthError::Denied(_) | AuthError::Oidc(_)
    )
}

/// The response for a visitor who is not let in: the way to the login, if that can help.
fn rejection_response(uri: &Uri, why: &AuthError) -> Response {
    if !needs_login(why) {
        return (StatusCode::SERVICE_UNAVAILABLE, why.to_string()).into_response();
    }
    let wanted = uri.path_and_query().map_or("", |wanted| wanted.as_str());
    Redirect::to(&url("/console/login", [("to", wanted)])).into_response()
}

/// `GET /console/session`: status 204 while this node is live and the visitor is logged in, and 403
/// after the login has ended. Each open page polls this. It waits for no other node, so a timeout
/// means that this node does not answer.
pub(super) fn check_session(console: &Console, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let status = match authenticate(console, &parts, &body.sender) {
        Ok(_) if console.ops.connections.runtime().is_live() => StatusCode::NO_CONTENT,
        Err(why) if needs_login(&why) => StatusCode::FORBIDDEN,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    status.into_response()
}

/// The headers for calls of the API in the name of the visitor, from those of the `browser`.
fn api_headers(browser: &HeaderMap, language: Language) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for name in PASSED_ON {
        if let Some(value) = browser.get(&name) {
            headers.insert(name, value.clone());
        }
    }
    if let Some(token) = session_token(browser)
        && let Ok(token) = token.parse()
    {
        headers.insert("accesstoken", token);
    }

    let language = HeaderValue::from_static(language.code());
    headers.insert(header::ACCEPT_LANGUAGE, language);
    headers
}

/// Converts a request to an endpoint for the router of the API. Fails if its URL is too long.
pub(super) fn http_request(request: EndpointRequest) -> Result<Request, PageError> {
    let method = match request.method {
        EndpointMethod::Get => Method::GET,
        EndpointMethod::Post => Method::POST,
        EndpointMethod::Delete => Method::DELETE,
    };
    Request::builder()
        .method(method)
        .uri(request.target())
        .body(Body::from(request.body).into())
        .map_err(|error| broken(request.path, &error))
}

/// Removes the parameters in which tools for Nacos send a login. The console reads none of them,
/// but would copy them into its redirects and links with the rest of the query.
pub(super) fn remove_credentials(uri: &mut Uri) {
    const NAMES: [&str; 4] = ["accessToken", "access_token", "Authorization", "password"];

    let pairs = uri.query().unwrap_or_default().split('&');
    let (credentials, others): (Vec<_>, Vec<_>) = pairs.partition(|pair| {
        let (name, _) = pair.split_once('=').unwrap_or_default();
        NAMES.iter().any(|secret| secret.eq_ignore_ascii_case(name))
    });
    if credentials.is_empty() {
        return;
    }

    let mut parts = uri.clone().into_parts();
    parts.path_and_query = format!("{}?{}", uri.path(), others.join("&")).parse().ok();
    *uri = Uri::from_parts(parts).unwrap_or_default();
}

impl Texts for PageContext {
    fn language(&self) -> Language {
        self.language
    }
}

impl PageContext {
    /// The diff of two contents, which takes too long for a worker of the runtime.
    pub(super) async fn compare(
        &self,
        before: String,
        after: String,
    ) -> Result<ContentDiff, PageError> {
        let ops = &self.console.ops;
        ops.work_on_configs(&self.principal, move || compare(&before, &after))
            .await
            .map_err(|error| PageError::Page(error.to_string()))
    }

    /// Authenticates the visitor by the session cookie, and chooses the language. `Err` is the
    /// response to send instead of the page: a redirect to the login, status 503, or a redirect
    /// that stores a choice of the visitor.
    fn new(console: &Arc<Console>, parts: Parts, body: RequestBody) -> Result<Self, Box<Response>> {
        let params = params(&parts.uri);
        if let Some(redirect) = redirect_saving_preference(&parts.uri, &params) {
            return Err(redirect.into());
        }

        let principal = authenticate(console, &parts, &body.sender)
            .map_err(|why| rejection_response(&parts.uri, &why))?;
        let language = language_of(&parts.headers);

        Ok(Self {
            language,
            console: console.clone(),
            user: principal.user(),
            is_admin: principal.is_admin(),
            home: cookie(&parts.headers, NAMESPACE_COOKIE).unwrap_or_default(),
            uri: parts.uri,
            namespaces: Vec::new(),
            verdict: None,
            body: Mutex::new(Some(body)),
            params,
            headers: api_headers(&parts.headers, language),
            principal,
        })
    }

    /// The parameter `name` of the page, trimmed. Empty if it is missing.
    pub(super) fn param(&self, name: &str) -> &str {
        self.params
            .iter()
            .find(|(key, _)| key == name)
            .map_or("", |(_, value)| value.trim())
    }

    /// All values of the query parameter `name`, as they are in the URL. Unlike `param`, this does
    /// not trim them.
    pub(super) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.params
            .iter()
            .filter(move |(key, _)| key == name)
            .map(|(_, value)| value.as_str())
    }

    /// The parameter `namespace`. Without it, the overview is about all namespaces (`*`), so that
    /// nobody arrives at a page that hides an outage. Other pages are about the home namespace.
    pub(super) fn namespace(&self) -> &str {
        match self.param("namespace") {
            "" if is_overview(&self.uri) && self.namespaces.len() > 1 => "*",
            "" => &self.home,
            named => named,
        }
    }

    /// The address of this node, as the browser knows it.
    pub(super) fn host(&self) -> &str {
        let host = self
            .headers
            .get(header::HOST)
            .and_then(|host| host.to_str().ok());
        host.or(self.uri.authority().map(|authority| authority.as_str()))
            .unwrap_or_default()
    }

    /// The service that the URL names. The defaults are the visitor's home namespace and the
    /// default group.
    pub(super) fn service(&self) -> ServiceName {
        ServiceName {
            namespace: self.namespace().into(),
            group: self.group().into(),
            name: self.param("service").into(),
        }
    }

    /// The config that the URL names, with the same defaults.
    pub(super) fn config(&self) -> ConfigReference {
        ConfigReference {
            namespace: self.namespace().into(),
            group: self.group().into(),
            data_id: self.param("dataId").into(),
        }
    }

    fn group(&self) -> &str {
        Some(self.param("group"))
            .filter(|group| !group.is_empty())
            .unwrap_or(DEFAULT_GROUP)
    }

    /// Whether the visitor may change a service and its instances. Pages have no buttons that the
    /// API would reject.
    pub(super) fn may_change(&self, service: &ServiceName) -> bool {
        let service = ServiceKey::new(&service.namespace, &service.group, &service.name);
        service.is_ok_and(|service| {
            self.principal
                .filter(OperationId::OverrideInstance, service)
                .is_some()
        })
    }

    /// Whether the visitor may change at least some services, or some configs, in `namespace`.
    pub(super) fn may_write_in(&self, kind: ResourceKind, namespace: &str) -> bool {
        self.principal
            .may_some(Action::Write, kind, Some(namespace))
    }

    /// Reads the visitor's namespaces, and checks `home`. It stays the one that the visitor chose,
    /// if that is among them. Otherwise it is the first one in which the visitor may read services,
    /// or else configs. The lists of services and of configs prefer one in which they are not
    /// empty.
    async fn load_namespaces(&mut self) {
        // A node that is loading has no list, but can still show its cluster.
        self.namespaces = self
            .ask(endpoints::LIST_NAMESPACES, &NoInput)
            .await
            .unwrap_or_default()
            .namespaces;
        let mut ids = self.namespaces.iter().map(|one| one.id.as_str());
        if ids.clone().any(|id| id == self.home) {
            return;
        }

        let with_services = ids.clone().find(|id| {
            self.principal
                .may_read_some(ResourceKind::Services, Some(id))
        });
        self.home = with_services
            .or(ids.next())
            .unwrap_or(DEFAULT_NAMESPACE)
            .to_owned();
        if let Some(namespace) = self.nonempty_namespace().await {
            self.home = namespace.into();
        }
    }

    /// For a list of services or configs whose URL names no namespace: `home` if the list has an
    /// entry there, and otherwise the first namespace in which it has one.
    async fn nonempty_namespace(&self) -> Option<CompactString> {
        let kind = match self.uri.path() {
            path if path == Section::Services.path() => ResourceKind::Services,
            path if path == Section::Configs.path() => ResourceKind::Configs,
            _ => return None,
        };
        if !self.param("namespace").is_empty() || self.namespaces.len() < 2 {
            return None;
        }

        if self.principal.may_read_some(kind, Some(&self.home))
            && let Some(home) = self.namespace_of_first(kind, &self.home).await
        {
            return Some(home);
        }
        self.namespace_of_first(kind, "*").await
    }

    /// The namespace of the first service or config that the visitor may read in `namespace`, or in
    /// any for `*`. Errors are ignored, because the page itself reports them.
    async fn namespace_of_first(
        &self,
        kind: ResourceKind,
        namespace: &str,
    ) -> Option<CompactString> {
        if kind == ResourceKind::Configs {
            let params = ConfigListParams {
                namespace: namespace.into(),
                limit: 1.into(),
                ..Default::default()
            };
            let mut list = self.ask(endpoints::LIST_CONFIGS, &params).await.ok()?;
            return Some(list.configs.pop()?.config.namespace);
        }

        let params = ServiceSearchParams {
            namespace: namespace.into(),
            limit: 1.into(),
            ..Default::default()
        };
        let mut found = self.ask(endpoints::SEARCH_SERVICES, &params).await.ok()?;
        Some(found.services.pop()?.service.namespace)
    }

    /// The parameter `page` of a paged list, from 1. It is 1 if the parameter is missing or
    /// invalid.
    pub(super) fn page_number(&self) -> usize {
        self.param("page").parse().unwrap_or(1).max(1)
    }

    /// The URL of this page with another value for one parameter. An empty value removes it.
    pub(super) fn url_with(&self, name: &str, value: &str) -> String {
        let params = self.params.iter();
        let others = params
            .map(|(key, value)| (key.as_str(), value.as_str()))
            .filter(|(key, _)| *key != name);
        crate::links::url(self.uri.path(), others.chain([(name, value)]))
    }

    /// The parameter `sort` of a paged list. Its column is empty if the parameter is missing.
    pub(super) fn sort_order(&self) -> SortOrder {
        SortOrder::new(self.param("sort"))
    }

    /// Calls an endpoint of the API with the visitor's permissions.
    pub(super) async fn ask<I: EndpointInput, O>(
        &self,
        endpoint: Endpoint<I, O>,
        input: &I,
    ) -> Result<O, PageError> {
        let body = self.fetch(endpoint.request(input)).await?;
        endpoint
            .decode(&body)
            .map_err(|error| broken(endpoint.path, &error))
    }

    /// The part of [`PageContext::ask`] that is not generic. It is boxed, so that all calls share
    /// its machine code.
    fn fetch(&self, request: EndpointRequest) -> BoxFuture<'_, Result<Bytes, PageError>> {
        Box::pin(async move {
            let mut request = http_request(request)?;
            request.body_mut().sender = Sender::on_behalf_of(self.principal.address());
            self.send(request).await
        })
    }

    /// Posts the body of the visitor's request to the API, and parses the response. The API reads
    /// the body from the connection, so its limits for size and memory apply.
    pub(super) async fn forward<I: EndpointInput, O>(
        &self,
        endpoint: Endpoint<I, O>,
    ) -> Result<O, PageError> {
        let path = endpoint.path;
        let body = self.body.lock().take().unwrap_or_default();
        let request = Request::post(path)
            .body(body)
            .map_err(|error| broken(path, &error))?;

        let body = self.send(request).await?;
        endpoint.decode(&body).map_err(|error| broken(path, &error))
    }

    /// Sends a request to the API in this process, as the visitor, and returns the body of the
    /// response. A status other than 2xx becomes `PageError::Api`.
    async fn send(&self, mut request: Request) -> Result<Bytes, PageError> {
        *request.headers_mut() = self.headers.clone();
        let (status, body) = self.console.call(request).await;
        let body = body.map_err(|error| PageError::Page(error.to_string()))?;
        if status.is_success() {
            return Ok(body);
        }

        let mut error = serde_json::from_slice(&body).unwrap_or_else(|_| ErrorResponse {
            message: String::from_utf8_lossy(&body).into_owned(),
            ..ErrorResponse::default()
        });
        error.code = status.as_u16();
        Err(PageError::Api(error))
    }
}

/// The error for a call of `path` that failed inside the console, for example because the response
/// has an unexpected form.
fn broken(path: &str, error: &dyn std::fmt::Display) -> PageError {
    PageError::Page(format!("{path}: {error}"))
}

#[derive(Template)]
#[template(path = "error.html")]
struct ErrorPage<'a> {
    frame: Frame<'a>,
    message: String,
}

/// Answers a request for a page: authenticates the visitor, calls `render`, and turns its error
/// into an error page.
pub(super) async fn serve(console: Arc<Console>, request: Request, render: Renderer) -> Response {
    let (parts, body) = request.into_parts();
    let mut context = match PageContext::new(&console, parts, body) {
        Ok(context) => context,
        Err(response) => return *response,
    };
    context.load_namespaces().await;
    if let Ok(cluster) = context.ask(endpoints::GET_CLUSTER, &NoInput).await {
        context.verdict = Some(cluster.health.verdict);
    }

    match render(&context).await {
        Ok(page) => (axum::Extension(context.principal.quota_key()), Html(page)).into_response(),
        Err(error) => render_error(&context, &error),
    }
}

/// The page that says why the wanted one cannot be shown.
fn render_error(context: &PageContext, error: &PageError) -> Response {
    let status = match error {
        // The login has ended during the request. A page has no challenge that a 401 could name.
        PageError::Api(ErrorResponse { code: 401, .. }) => StatusCode::FORBIDDEN,
        PageError::Api(rejection) => StatusCode::from_u16(rejection.code).unwrap_or_default(),
        PageError::Forbidden => StatusCode::FORBIDDEN,
        PageError::Page(_) => StatusCode::INTERNAL_SERVER_ERROR,
    };
    let message = match error {
        PageError::Forbidden => context.t("read-only-user").into_owned(),
        PageError::Api(_) | PageError::Page(_) => error.to_string(),
    };
    let title = match status {
        StatusCode::FORBIDDEN => context.t("no-permission"),
        StatusCode::NOT_FOUND => context.t("not-found"),
        _ => context.t("failed"),
    };

    let page = ErrorPage {
        frame: context.frame(Section::None, title),
        message,
    };
    let html = page.render().unwrap_or_else(|error| error.to_string());
    (status, Html(html)).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_choice_of_the_visitor_counts_more_than_the_browser() {
        let code = |pairs: &[(header::HeaderName, &'static str)]| {
            let headers = pairs
                .iter()
                .map(|(name, value)| (name.clone(), value.parse().expect("text")))
                .collect();
            language_of(&headers).code()
        };
        assert_eq!(code(&[]), "en");
        assert_eq!(code(&[(header::ACCEPT_LANGUAGE, "zh-CN,en;q=0.5")]), "zh");
        assert_eq!(
            code(&[
                (header::ACCEPT_LANGUAGE, "zh"),
                (header::COOKIE, "a=b; roster-language=en")
            ]),
            "en"
        );
    }
}
