//! Protects what needs no login against cross-site requests (CSRF) and DNS rebinding.
//!
//! A browser sends requests of any page to any address that the user can reach, also to 127.0.0.1.
//! Such a page cannot read the response, but the request is performed. So the node rejects changes
//! that a page of another site asks for. A page could also let the name of its own site point to
//! 127.0.0.1, and then read everything. So a node for this machine only accepts no names that may
//! belong to such a site.

use std::net::{IpAddr, SocketAddr};

use axum::http::{HeaderMap, HeaderName, Uri, header, uri::Authority};
use roster_engine::acl::Need;
use thiserror::Error;

use crate::http::{WebOrigin, caller::text};

/// Says whether a page of the same site sent the request. Not all browsers send it.
const SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
/// The scripts of the console add this header. A page of another origin can add it only after a
/// CORS preflight, which `cors.rs` rejects.
pub(super) const CONSOLE_HEADER: &str = "roster-console";
/// Domains that nobody can register in the public DNS.
const PRIVATE_DOMAINS: [&str; 4] = [".localhost", ".local", ".internal", ".test"];

/// Why a request is rejected that a web page may have sent.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum CrossSiteError {
    /// The page belongs to another site.
    #[error(
        "a page of another site sent this request. Only pages of the sites in the setting \
         cors_origins may do this."
    )]
    OtherSite,
    /// The name may belong to another site.
    #[error(
        "this node only serves this machine, and '{0}' is not a local name. Use 127.0.0.1, add \
         the site to cors_origins, or log in at a node with auth = on."
    )]
    OtherHost(String),
}

/// Decides whether a request may come from a page of another site.
#[derive(Clone, Debug)]
pub struct BrowserRules {
    /// Sites whose pages may do everything.
    pub origins: Vec<WebOrigin>,
    /// Whether the node accepts connections from this machine only.
    pub is_loopback: bool,
}

impl BrowserRules {
    /// Rejects a request with a foreign host name on a loopback node (DNS rebinding), and a change
    /// that a page of another site asks for (CSRF). Programs that are no browsers send no `Origin`,
    /// so they pass the second check. Public operations and the sites in `cors_origins` are exempt.
    pub(crate) fn check(
        &self,
        need: Need,
        uri: &Uri,
        headers: &HeaderMap,
    ) -> Result<(), CrossSiteError> {
        if need == Need::Nothing || self.origins.iter().any(WebOrigin::is_any) {
            return Ok(());
        }

        self.check_host(host(uri, headers))?;
        // A proxy may have replaced `Host`. A page whose name was rebound to that proxy can send
        // the console's header, but `Origin` still has its name.
        if has_console_header(headers)
            && let Some((_, page_host)) = text(headers, header::ORIGIN).split_once("://")
        {
            self.check_host(page_host)?;
        }

        let is_change = matches!(need, Need::Write(_) | Need::OwnAccount | Need::Admin);
        if is_change && self.is_from_foreign_page(uri, headers) {
            return Err(CrossSiteError::OtherSite);
        }
        Ok(())
    }

    /// Rejects a name that another site may have pointed to this machine.
    fn check_host(&self, host: &str) -> Result<(), CrossSiteError> {
        let may_be_dns_rebinding = self.is_loopback
            && !is_private(host)
            && !self.origins.iter().any(|origin| origin.host() == host);
        if may_be_dns_rebinding {
            return Err(CrossSiteError::OtherHost(host.to_owned()));
        }
        Ok(())
    }

    /// Whether a browser has sent the request for a page that is neither of this node nor of an
    /// allowed origin.
    pub(super) fn is_from_foreign_page(&self, uri: &Uri, headers: &HeaderMap) -> bool {
        // The browser says `none` if no page is behind the request, as for a typed address.
        let site = headers.get(SITE).and_then(|value| value.to_str().ok());
        if matches!(site, Some("same-origin" | "none")) || has_console_header(headers) {
            return false;
        }

        let origin = headers.get(header::ORIGIN);
        let Some(origin) = origin.and_then(|value| value.to_str().ok()) else {
            // Programs that are no browsers send neither header.
            return site.is_some();
        };

        let is_own = origin
            .split_once("://")
            .is_some_and(|(_, origin_host)| origin_host == host(uri, headers));
        let is_allowed = self
            .origins
            .iter()
            .any(|allowed| allowed.is_any() || allowed.as_str() == origin);
        !is_own && !is_allowed
    }
}

/// The host that a request is for, with the port unless it is the usual one. HTTP/2 has it in the
/// URI.
fn host<'a>(uri: &'a Uri, headers: &'a HeaderMap) -> &'a str {
    let named = || {
        headers
            .get(header::HOST)
            .and_then(|value| value.to_str().ok())
    };
    uri.authority()
        .map(Authority::as_str)
        .or_else(named)
        .unwrap_or_default()
}

/// Whether the request has the console's header, and that counts. It counts only where the browser
/// itself does not say who sent the request, which is without TLS. A page that hides its origin
/// is not the console, and would escape the check against DNS rebinding.
fn has_console_header(headers: &HeaderMap) -> bool {
    const NAME: HeaderName = HeaderName::from_static(CONSOLE_HEADER);
    headers.contains_key(NAME)
        && !headers.contains_key(SITE)
        && text(headers, header::ORIGIN) != "null"
}

/// Whether a page of this node sent the request, judging by `Sec-Fetch-Site`, or else the console's
/// header, or else `Origin` or `Referer`. Other pages cannot forge any of them. The last two serve
/// browsers without scripts, and only they need the `Host` that the browser has sent.
pub fn is_from_own_page(uri: &Uri, headers: &HeaderMap) -> bool {
    if has_console_header(headers) {
        return true;
    }

    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let host = host(uri, headers);
    let is_own = |page: &str| {
        page.split_once("://")
            .is_some_and(|(_, rest)| rest.split('/').next() == Some(host))
    };
    match (
        text(SITE),
        text(header::ORIGIN).or_else(|| text(header::REFERER)),
    ) {
        (Some(site), _) => site == "same-origin",
        (None, Some(page)) => is_own(page),
        (None, None) => false,
    }
}

/// Whether `host`, with or without a port, is an IP address or a name that no public site can have.
fn is_private(host: &str) -> bool {
    if host.parse::<SocketAddr>().is_ok() {
        // The usual case, which needs no allocation.
        return true;
    }
    let Ok(authority) = host.parse::<Authority>() else {
        return host.is_empty();
    };
    let name = authority
        .host()
        .trim_matches(['[', ']'])
        .trim_end_matches('.')
        .to_lowercase();
    name.parse::<IpAddr>().is_ok()
        || !name.contains('.')
        || PRIVATE_DOMAINS.iter().any(|domain| name.ends_with(domain))
}

#[cfg(test)]
mod tests {
    use roster_engine::acl::Scope;

    use super::*;

    const WRITE: Need = Need::Write(Scope::Service);
    const READ: Need = Need::Read(Scope::Service);

    fn check(need: Need, headers: &[(&'static str, &str)]) -> Result<(), CrossSiteError> {
        let rules = BrowserRules {
            origins: vec!["https://ops.example.com".parse().expect("legal")],
            is_loopback: true,
        };
        let headers = headers
            .iter()
            .map(|(name, value)| (HeaderName::from_static(name), value.parse().expect("text")));
        rules.check(need, &Uri::from_static("/"), &headers.collect())
    }

    #[test]
    fn a_page_of_another_site_can_change_nothing() {
        let own = ("host", "localhost:8848");
        for (headers, expected) in [
            (vec![own], Ok(())),
            (vec![own, ("origin", "http://localhost:8848")], Ok(())),
            (
                vec![
                    own,
                    ("origin", "https://ops.example.com"),
                    ("sec-fetch-site", "cross-site"),
                ],
                Ok(()),
            ),
            (vec![own, ("sec-fetch-site", "none")], Ok(())),
            (
                vec![own, ("origin", "https://evil.example.com")],
                Err(CrossSiteError::OtherSite),
            ),
            (
                vec![own, ("origin", "http://localhost:3000")],
                Err(CrossSiteError::OtherSite),
            ),
            (
                vec![own, ("origin", "null")],
                Err(CrossSiteError::OtherSite),
            ),
            (
                vec![own, ("sec-fetch-site", "cross-site")],
                Err(CrossSiteError::OtherSite),
            ),
            (
                vec![own, ("sec-fetch-site", "same-site")],
                Err(CrossSiteError::OtherSite),
            ),
        ] {
            assert_eq!(check(WRITE, &headers), expected, "{headers:?}");
            assert_eq!(check(READ, &headers), Ok(()), "{headers:?}");
        }
    }

    #[test]
    fn own_pages_are_recognized_with_and_without_tls() {
        let own = ("host", "10.0.0.1:8848");
        for (headers, expected) in [
            (vec![own], false),
            (vec![own, ("sec-fetch-site", "same-origin")], true),
            (
                vec![
                    own,
                    ("sec-fetch-site", "same-site"),
                    ("origin", "http://10.0.0.1:8848"),
                ],
                false,
            ),
            (vec![own, ("sec-fetch-site", "none")], false),
            (vec![own, ("origin", "http://10.0.0.1:8848")], true),
            (
                vec![
                    own,
                    ("origin", "http://10.0.0.1:3000"),
                    ("referer", "http://10.0.0.1:8848/"),
                ],
                false,
            ),
            (
                vec![own, ("referer", "http://10.0.0.1:8848/console/")],
                true,
            ),
            (
                vec![own, ("referer", "http://10.0.0.1:3000/10.0.0.1:8848")],
                false,
            ),
            (vec![own, ("referer", "http://10.0.0.1:88480/")], false),
            (vec![own, ("origin", "null")], false),
        ] {
            let map = headers
                .iter()
                .map(|(name, value)| (HeaderName::from_static(name), value.parse().expect("text")));
            assert_eq!(
                is_from_own_page(&Uri::from_static("/"), &map.collect()),
                expected,
                "{headers:?}"
            );
        }
    }

    #[test]
    fn a_node_for_this_machine_accepts_no_names_of_public_sites() {
        for host in [
            "",
            "127.0.0.1:8848",
            "[::1]:8848",
            "localhost",
            "nacos:8848",
            "host.docker.internal:8848",
        ] {
            assert_eq!(check(READ, &[("host", host)]), Ok(()), "{host}");
        }
        assert_eq!(
            check(READ, &[("host", "ops.example.com")]),
            Ok(()),
            "a proxy passes the name on"
        );
        for host in [
            "evil.example.com:8848",
            "127.0.0.1.example.com",
            "localhost.example.com",
        ] {
            assert_eq!(
                check(READ, &[("host", host)]),
                Err(CrossSiteError::OtherHost(host.into()))
            );
            assert_eq!(check(Need::Nothing, &[("host", host)]), Ok(()));
        }
    }
}
