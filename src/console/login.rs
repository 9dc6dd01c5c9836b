//! Login and logout. The session is a token of the API in a cookie that scripts cannot read.

use std::sync::Arc;

use askama::Template;
use axum::{
    body::{Body, to_bytes},
    http::{HeaderMap, Request, StatusCode, header, request::Parts},
    response::{Html, IntoResponse, Redirect, Response},
};
use roster_api::http::{ClientAddress, SESSION_COOKIE, is_from_own_page, session_token};
use roster_auth::{AuthMode, Credentials, LIFETIME, Principal};
use roster_model::{DEFAULT_NAMESPACE, Language, ResourceKind};
use serde::Deserialize;

use crate::{
    Console, ROOT,
    assets::Assets,
    links::url,
    visit::{language_of, params},
    widgets::Texts,
};

#[derive(Template)]
#[template(path = "login.html")]
struct LoginPage<'a> {
    language: Language,
    assets: &'static Assets,
    /// The page to show afterwards.
    to: &'a str,
    user: &'a str,
    /// Why the login failed.
    error: &'a str,
}

/// The response to a successful login of the Nacos API.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct NacosLogin {
    access_token: String,
}

/// Limit for the form of the login page, in bytes.
const FORM_BYTES: usize = 16 * 1024;

/// Renders the login page as a response with this status.
fn render_login(status: StatusCode, page: &LoginPage<'_>) -> Response {
    match page.render() {
        Ok(page) => (status, Html(page)).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

/// Returns the redirect target `to` if it is a page of the console, and the overview otherwise. So a link to the login
/// cannot lead to another site.
fn inside(to: &str) -> &str {
    let is_inside = to.starts_with(ROOT) && to.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    if is_inside { to } else { ROOT }
}

/// The page after a login: the overview, unless the user may not read services in the default namespace. Then it is the
/// list of services or of configs, whichever the user may read.
fn first_page(user: &Principal) -> &'static str {
    match [ResourceKind::Services, ResourceKind::Configs].map(|kind| user.reads_some(kind, None)) {
        _ if user.reads_some(ResourceKind::Services, Some(DEFAULT_NAMESPACE)) => ROOT,
        [true, _] => "/console/services",
        [_, true] => "/console/configs",
        _ => ROOT,
    }
}

/// `GET /console/login?to=`: the login form. Redirects to the page `to` at once if authentication is off.
pub(super) fn show(console: &Console, request: &Request<Body>) -> Response {
    let params = params(request.uri());
    let to = params.iter().find(|(name, _)| name == "to").map_or("", |(_, to)| to.as_str());
    if console.authorizer.mode() == AuthMode::Off {
        return Redirect::to(inside(to)).into_response();
    }
    let language = language_of(request.headers());
    render_login(StatusCode::OK, &LoginPage { language, assets: Assets::get(), to: inside(to), user: "", error: "" })
}

/// `POST /console/login`: asks the API for a token, stores the token in the session cookie, and redirects to the wanted
/// page. Shows the form again with an error if the login fails, or if a page of another site has sent it.
pub(super) async fn log_in(console: Arc<Console>, request: Request<Body>) -> Response {
    let (Parts { uri, headers, extensions, .. }, body) = request.into_parts();
    let Ok(form) = to_bytes(body, FORM_BYTES).await else { return StatusCode::PAYLOAD_TOO_LARGE.into_response() };
    let [username, password, to] = ["username", "password", "to"]
        .map(|field| form_urlencoded::parse(&form).find(|(name, _)| name == field).unwrap_or_default().1.into_owned());
    let language = language_of(&headers);
    let again = |status, error: &str| {
        render_login(status, &LoginPage { language, assets: Assets::get(), to: inside(&to), user: &username, error })
    };
    if !is_from_own_page(&uri, &headers) {
        return again(StatusCode::FORBIDDEN, &language.t("other-site"));
    }
    let form = url("", [("username", username.as_str()), ("password", &password)]);
    let request =
        Request::post("/v3/auth/user/login").header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
    let mut request =
        request.body(Body::from(form.trim_start_matches('?').to_owned())).expect("a request with plain headers");
    request.extensions_mut().insert(ClientAddress(ClientAddress::of(&extensions)));
    request.headers_mut().extend(headers.get(header::USER_AGENT).map(|agent| (header::USER_AGENT, agent.clone())));
    let (status, body) = console.call(request).await;
    match &serde_json::from_slice(&body.unwrap_or_default()) {
        Ok(NacosLogin { access_token: token }) if status.is_success() => {
            let cookie = session_cookie(token, LIFETIME, &headers);
            let user = console.authorizer.authenticate_token(Credentials::Token(token), ClientAddress::of(&extensions));
            let to = if inside(&to) == ROOT { first_page(&user) } else { inside(&to) };
            ([(header::SET_COOKIE, cookie)], Redirect::to(to)).into_response()
        }
        _ if status.is_server_error() => again(status, &language.t("login-unavailable")),
        _ => again(StatusCode::FORBIDDEN, &language.t("login-failed")),
    }
}

/// `POST /console/logout`: revokes the session's token on all nodes, removes the cookie, and leads to the login page.
/// The cookie is removed even if revoking fails. A request from a page of another site only gets status 403.
pub(super) async fn log_out(console: Arc<Console>, request: Request<Body>) -> Response {
    let (Parts { uri, headers, extensions, .. }, _) = request.into_parts();
    if !is_from_own_page(&uri, &headers) {
        return StatusCode::FORBIDDEN.into_response();
    }
    let request = Request::post("/roster/v1/access/logout").extension(ClientAddress(ClientAddress::of(&extensions)));
    let request = request.header("accesstoken", session_token(&headers).unwrap_or_default()).body(Body::empty());
    let (status, _) = console.call(request.expect("the token comes from a header")).await;
    let cookie = [(header::SET_COOKIE, session_cookie("", 0, &headers))];
    let language = language_of(&headers);
    if status.is_server_error() {
        let error = language.t("logout-failed");
        let page = LoginPage { language, assets: Assets::get(), to: ROOT, user: "", error: &error };
        return (cookie, render_login(status, &page)).into_response();
    }
    (cookie, Redirect::to("/console/login")).into_response()
}

/// The `Set-Cookie` value that stores a token for `seconds`. The cookie is `Secure` if `Origin` or `Referer` shows that
/// the page was loaded over TLS, which also works behind a proxy.
fn session_cookie(token: &str, seconds: u64, headers: &HeaderMap) -> String {
    let page = [header::ORIGIN, header::REFERER].into_iter().find_map(|name| headers.get(name));
    let secure = if page.is_some_and(|page| page.as_bytes().starts_with(b"https:")) { "; Secure" } else { "" };
    format!("{SESSION_COOKIE}={token}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_leads_only_to_pages_of_the_console() {
        assert_eq!(inside("/console/services?name=a"), "/console/services?name=a");
        for other in
            ["", "/", "https://evil.example.com/console/", "//evil.example.com", "/console/\r\nx", "/console\\"]
        {
            assert_eq!(inside(other), ROOT, "{other}");
        }
    }

    #[test]
    fn the_cookie_needs_tls_if_the_page_had_it() {
        let cookie = |origin: &'static str| {
            session_cookie("t", 5, &[(header::ORIGIN, origin.parse().expect("text"))].into_iter().collect())
        };
        let common = "roster-session=t; Path=/; Max-Age=5; HttpOnly; SameSite=Lax";
        assert_eq!(cookie("http://127.0.0.1:8848"), common);
        assert_eq!(cookie("https://registry.example.com"), format!("{common}; Secure"));
    }
}
