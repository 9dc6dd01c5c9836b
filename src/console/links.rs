//! The URLs of the pages, and the addresses that their links show.

use roster_model::{ClientId, HostPort};
use roster_schema::{ConfigReference, ServiceName};

/// A path with a query. Empty values are left out.
pub(super) fn url<'a>(path: &str, query: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    encode_url(path, &mut query.into_iter())
}

/// The part of [`url`] that is not compiled again for each kind of query.
fn encode_url(path: &str, query: &mut dyn Iterator<Item = (&str, &str)>) -> String {
    let mut encoded = form_urlencoded::Serializer::new(String::new());
    encoded.extend_pairs(query.filter(|(_, value)| !value.is_empty()));
    let query = encoded.finish();
    if query.is_empty() {
        path.to_owned()
    } else {
        format!("{path}?{query}")
    }
}

/// The names of a service as query parameters, for URLs of both the API and the console.
pub(super) fn service_query(service: &ServiceName) -> [(&'static str, &str); 3] {
    [
        ("namespace", &service.namespace),
        ("group", &service.group),
        ("service", &service.name),
    ]
}

/// The page of a service.
pub(super) fn service(service: &ServiceName) -> String {
    url("/console/service", service_query(service))
}

/// The search for the services of an application.
pub(super) fn application(namespace: &str, name: &str) -> String {
    url(
        "/console/services",
        [("namespace", namespace), ("query", name)],
    )
}

/// The history of one instance of a service.
pub(super) fn instance(service: &ServiceName, ip: &str, port: u16) -> String {
    url(
        "/console/history",
        service_query(service)
            .into_iter()
            .chain([("ip", ip), ("port", &port.to_string())]),
    )
}

/// The history of all instances at an IP address.
pub(super) fn host(ip: &str) -> String {
    url("/console/history", [("ip", ip)])
}

/// The page of a config, with its current version.
pub(super) fn config(config: &ConfigReference) -> String {
    url("/console/config", config.query())
}

/// The page at `path` for one namespace.
pub(super) fn in_namespace(path: &str, namespace: &str) -> String {
    url(path, [("namespace", namespace)])
}

/// Formats `ip:port`, with brackets around an IPv6 address.
pub(super) fn address(ip: &str, port: u16) -> String {
    HostPort {
        host: ip.into(),
        port,
    }
    .to_string()
}

/// The `host:port` of a client, taken from its id.
pub(super) fn client_address(id: &str) -> String {
    let client = ClientId::from(id);
    let (host, port) = client.host_port();
    address(host, port)
}
