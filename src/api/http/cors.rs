//! The setting `cors_origins`: which web pages may call the node from a browser.

use std::{fmt, str::FromStr, time::Duration};

use axum::http::{HeaderMap, Method, Uri, header::ACCESS_CONTROL_REQUEST_HEADERS};
use thiserror::Error;
use tower_http::cors::{AllowHeaders, AllowOrigin, CorsLayer};

use crate::http::{browser::CONSOLE_HEADER, caller};

/// How long a browser may cache the permission.
const PREFLIGHT_MAX_AGE: Duration = Duration::from_secs(600);

/// A web origin in the form that browsers send, or `*` for all origins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebOrigin(String);

/// The text is not a valid origin.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "`{0}` is not an origin: write it like https://ops.example.com or http://localhost:3000, \
     without a path, or * for all"
)]
pub struct WebOriginError(String);

impl WebOrigin {
    /// Whether this is `*`.
    pub fn is_any(&self) -> bool {
        self.0 == "*"
    }

    /// The origin as browsers send it.
    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    /// The origin without its scheme, as in a `Host` header: the host, and the port unless it is
    /// the scheme's default. Empty for `*`.
    pub(crate) fn host(&self) -> &str {
        self.0.split_once("://").map_or("", |(_, host)| host)
    }
}

impl FromStr for WebOrigin {
    type Err = WebOriginError;

    /// Converts the text to the form that browsers send: lower case, and without the default port
    /// of the scheme.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "*" {
            return Ok(Self(text.to_owned()));
        }
        match normalize_origin(text) {
            Some(origin) => Ok(Self(origin)),
            None => Err(WebOriginError(text.to_owned())),
        }
    }
}

impl fmt::Display for WebOrigin {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0)
    }
}

/// An origin as browsers send it. `None` if the text is not written exactly like an origin, but has
/// a wrong port, a password, a wildcard, a path or a query.
fn normalize_origin(text: &str) -> Option<String> {
    let uri: Uri = text.parse().ok()?;
    let scheme = uri.scheme_str()?;
    let default_port = match scheme {
        "http" => 80,
        "https" => 443,
        _ => return None,
    };
    let host = uri.host()?.to_lowercase();
    if host.contains('*') {
        return None;
    }

    let origin = match uri.port_u16() {
        Some(port) if port != default_port => format!("{scheme}://{host}:{port}"),
        _ => format!("{scheme}://{host}"),
    };

    // `origin` has lost any path, query or user of the text. Reject such a text: it may differ only
    // in case, by a final slash, or by naming the default port.
    let written = text.to_lowercase();
    let written = written.strip_suffix('/').unwrap_or(&written);
    let is_exact = written == origin || written == format!("{scheme}://{host}:{default_port}");
    is_exact.then_some(origin)
}

/// Builds the layer that adds CORS headers, so that browsers let pages of these origins call the
/// node. `None` if there are no origins, because then no layer is needed.
pub fn cors(origins: &[WebOrigin]) -> Option<CorsLayer> {
    if origins.is_empty() {
        return None;
    }

    let allowed = CorsLayer::new()
        .allow_methods([
            Method::GET,
            Method::POST,
            Method::PUT,
            Method::PATCH,
            Method::DELETE,
        ])
        .allow_headers(AllowHeaders::mirror_request())
        .max_age(PREFLIGHT_MAX_AGE);
    if origins.iter().any(WebOrigin::is_any) {
        return Some(allowed.allow_origin(AllowOrigin::any()));
    }

    let origins = origins.to_vec();
    let listed = AllowOrigin::predicate(move |origin, request| {
        let is_listed = origins
            .iter()
            .any(|listed| listed.0.as_bytes() == origin.as_bytes());
        is_listed && !asks_for_console_header(&request.headers)
    });
    // Credentials are allowed for proxies in front of the node. The node itself does not use them.
    Some(allowed.allow_origin(listed).allow_credentials(true))
}

/// Whether a preflight asks for the header with which a page could use the visitor's session. The
/// origin `*` needs no such check, because browsers send it no cookies.
fn asks_for_console_header(headers: &HeaderMap) -> bool {
    let mut names = caller::text(headers, ACCESS_CONTROL_REQUEST_HEADERS).split(',');
    names.any(|name| name.trim().eq_ignore_ascii_case(CONSOLE_HEADER))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_is_converted_to_the_form_that_browsers_send() {
        for (text, origin) in [
            ("*", "*"),
            ("https://ops.example.com", "https://ops.example.com"),
            ("https://Ops.Example.com:443/", "https://ops.example.com"),
            ("http://localhost:3000", "http://localhost:3000"),
            ("http://localhost:80", "http://localhost"),
            ("http://[::1]:3000", "http://[::1]:3000"),
            ("HTTP://10.0.0.1:443", "http://10.0.0.1:443"),
        ] {
            assert_eq!(
                text.parse::<WebOrigin>().map(|origin| origin.0).as_deref(),
                Ok(origin),
                "{text}"
            );
        }
    }

    #[test]
    fn an_invalid_origin_is_rejected_with_an_example() {
        for text in [
            "",
            "null",
            "ops.example.com",
            "localhost:3000",
            "https://",
            "https://ops.example.com/app",
            "https://ops.example.com/?a",
            "https://*.example.com",
            "https://me:secret@ops.example.com",
            "https://ops.example.com:99999",
            "https://ops.example.com:",
            "file:///tmp/page.html",
            "https://例子.cn",
        ] {
            let fault = text.parse::<WebOrigin>().expect_err(text).to_string();
            assert!(
                fault.contains(text) && fault.contains("https://ops.example.com"),
                "{fault}"
            );
        }
    }
}
