//! The list of services, and the search by name, address, metadata and subscriber.

use std::net::{IpAddr, SocketAddr};

use askama::Template;
use serde::Deserialize;

use crate::api::console::{
    clients::ClientListView,
    frame::{Frame, Section, service_url, url},
    history::address_url,
    namespaces::{NamespaceRow, all_namespaces},
    texts::Texts,
    visit::{PageResult, Visit},
};

/// A page of the services that were found, as the API returns it.
#[derive(Deserialize)]
pub(super) struct SearchResultView {
    pub(super) services: Vec<ServiceRow>,
    /// Where the next page begins.
    pub(super) next: Option<String>,
    /// Only for users who may list all of them.
    pub(super) totals: Option<ServiceTotalsView>,
}

/// Numbers of all services in the namespace.
#[derive(Deserialize)]
pub(super) struct ServiceTotalsView {
    pub(super) services: usize,
    pub(super) failing: usize,
    pub(super) instances: usize,
    pub(super) healthy: usize,
}

#[derive(Deserialize)]
pub(super) struct ServiceRow {
    pub(super) namespace: String,
    pub(super) group: String,
    pub(super) name: String,
    pub(super) instances: usize,
    pub(super) healthy: usize,
    callable: usize,
    matching: Option<String>,
}

impl ServiceRow {
    /// Its page.
    pub(super) fn href(&self) -> String {
        service_url(&self.namespace, &self.group, &self.name)
    }

    /// Its state in a word, and the class of its color.
    pub(super) fn state(&self, text: &Texts) -> (&'static str, &'static str) {
        state(text, self.instances, self.healthy, self.callable)
    }

    /// What was found, if it is not the name.
    pub(super) fn found(&self) -> Option<&str> {
        self.matching.as_deref().filter(|found| !self.name.to_lowercase().contains(found))
    }
}

/// The state of a service in a word, and the class of its color.
pub(super) fn state(text: &Texts, instances: usize, healthy: usize, callable: usize) -> (&'static str, &'static str) {
    match callable {
        _ if instances == 0 => (text.no_instances, "idle"),
        0 => (text.none_callable, "bad"),
        _ if healthy < instances => (text.some_healthy, "weak"),
        _ => (text.all_healthy, "good"),
    }
}

/// The IP address that somebody searches for, with or without a port.
fn ip_in(words: &str) -> Option<String> {
    let ip = words.parse::<SocketAddr>().map(|address| address.ip()).or_else(|_| words.parse::<IpAddr>());
    ip.ok().map(|ip| ip.to_string())
}

#[derive(Template)]
#[template(path = "services.html")]
struct ServicesPage<'a> {
    frame: Frame<'a>,
    namespaces: Vec<NamespaceRow>,
    namespace: &'a str,
    words: &'a str,
    failing: bool,
    found: SearchResultView,
    /// Clients that match the words.
    clients: Option<ClientListView>,
    /// The page of the address that somebody searches for.
    address: Option<String>,
    only_failing: String,
    first: Option<String>,
    next: Option<String>,
}

/// `GET /console/services?namespace=&text=&failing=&after=`
pub(super) async fn show(visit: &Visit) -> PageResult {
    let (namespace, words) = (visit.namespace(), visit.param("text"));
    // It may begin or end with a space.
    let after = visit.all("after").next().unwrap_or_default();
    let failing = if visit.param("failing").is_empty() { "" } else { "true" };
    let query = [("namespace", namespace), ("text", words), ("failing", failing)];
    let asked = query.into_iter().chain([("after", after)]);
    let clients = async {
        match words.is_empty() || !after.is_empty() {
            true => Ok(None),
            false => visit.ask::<ClientListView>("/roster/v1/clients", [("text", words)]).await.map(Some),
        }
    };
    let found = visit.ask::<SearchResultView>("/roster/v1/services/search", asked);
    let (found, clients, namespaces) = tokio::join!(found, clients, all_namespaces(visit));
    let found = found?;
    let page = |after: &str| url("/console/services", query.into_iter().chain([("after", after)]));
    let page = ServicesPage {
        frame: visit.frame(Section::Services, visit.text.services),
        namespaces: namespaces?,
        namespace,
        words,
        failing: !failing.is_empty(),
        only_failing: url("/console/services", [("namespace", namespace), ("failing", "true")]),
        first: (!after.is_empty()).then(|| page("")),
        next: found.next.as_deref().map(page),
        clients: clients?.filter(|found| !found.clients.is_empty()),
        address: ip_in(words).map(|ip| address_url(&ip)),
        found,
    };
    Ok(page.render()?)
}
