//! The list of services, and the search for services, addresses, subscribers and configs.

use std::net::{IpAddr, SocketAddr};

use askama::Template;
use roster_model::Address;
use serde::Deserialize;

use crate::{
    clients::ClientListView,
    configs::ConfigVersionRow,
    frame::{Frame, Section, grouped, service_url, url},
    history::address_url,
    namespaces::{NamespaceRow, all_namespaces},
    service::ServiceNames,
    texts::Texts,
    visit::{PageResult, Visit},
};

/// The most configs that a search shows.
const CONFIGS: &str = "50";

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
    services: usize,
    failing: usize,
    instances: usize,
    healthy: usize,
}

impl SearchResultView {
    /// Whether the searched namespaces have no service at all, as opposed to no match. Pages then explain how to
    /// register the first instance. False if the visitor may not see the totals.
    pub(super) fn is_empty(&self) -> bool {
        self.totals.as_ref().is_some_and(|totals| totals.services == 0) && self.services.is_empty()
    }
}

impl ServiceTotalsView {
    /// The counters of services and instances: the label, the formatted number, and the query parameter that filters
    /// the list of services to match.
    pub(super) fn rows(&self, text: &Texts) -> [(&'static str, String, &'static str); 4] {
        [
            (text.services, grouped(self.services), ""),
            (text.only_failing, grouped(self.failing), "&failing=true"),
            (text.instances, grouped(self.instances), ""),
            (text.unhealthy, grouped(self.instances - self.healthy), "&unhealthy=true"),
        ]
    }
}

#[derive(Deserialize)]
pub(super) struct ServiceRow {
    pub(super) namespace: String,
    pub(super) group: String,
    pub(super) name: String,
    pub(super) instances: usize,
    pub(super) healthy: usize,
    callable: usize,
    lost: usize,
    vanished: bool,
    #[serde(default)]
    unhealthy: Vec<Address>,
    matching: Option<String>,
}

impl ServiceRow {
    /// The URL of the service's page.
    pub(super) fn href(&self) -> String {
        service_url(&self.namespace, &self.group, &self.name)
    }

    /// The state of the service in a word, and the CSS class of its color. A service that has vanished without losing
    /// instances is shown as vanished, not as a failure.
    pub(super) fn state(&self, text: &Texts) -> (&'static str, &'static str) {
        if self.vanished && self.lost == 0 {
            (text.vanished, "idle")
        } else {
            state(text, [self.instances, self.healthy, self.callable], self.lost > 0)
        }
    }

    /// The address of each unhealthy instance, and the URL of its history. Empty unless the search asked for unhealthy
    /// instances.
    pub(super) fn unhealthy(&self) -> impl Iterator<Item = (String, String)> {
        let names = ServiceNames { namespace: &self.namespace, group: &self.group, service: &self.name };
        self.unhealthy.iter().map(move |one| (one.host_port(), names.history_of(&one.ip, one.port)))
    }

    /// The text that matched the search, such as an address. None if the name of the service shows the match already.
    pub(super) fn found(&self) -> Option<&str> {
        self.matching.as_deref().filter(|found| !self.name.to_lowercase().contains(found))
    }
}

/// The state of a service in a word, and the class of its color.
pub(super) fn state(
    text: &Texts,
    [instances, healthy, callable]: [usize; 3],
    has_loss: bool,
) -> (&'static str, &'static str) {
    match callable {
        _ if instances == 0 && has_loss => (text.all_lost, "bad"),
        _ if instances == 0 => (text.no_instances, "idle"),
        0 => (text.none_callable, "bad"),
        _ if has_loss => (text.some_lost, "weak"),
        _ if healthy < instances => (text.some_healthy, "weak"),
        _ => (text.all_healthy, "good"),
    }
}

/// The IP address, if the whole search text is an IP address or `ip:port`.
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
    unhealthy: bool,
    /// Whether the visitor can register the first instance.
    is_empty: bool,
    /// Configs that match the words.
    configs: Vec<ConfigVersionRow>,
    found: SearchResultView,
    /// Clients that match the words.
    clients: Option<ClientListView>,
    /// The page of the address that somebody searches for.
    address: Option<String>,
    first: Option<String>,
    next: Option<String>,
}

/// `GET /console/services?namespace=&text=&failing=&unhealthy=&after=`: one page of the matching services. The first
/// page of a search also has matching clients and configs.
pub(super) async fn show(visit: &Visit) -> PageResult {
    let namespace = visit.namespace();
    let words = visit.param("text");
    // Not `param`, which trims: the cursor may begin or end with a space.
    let after = visit.all("after").next().unwrap_or_default();
    let [failing, unhealthy] =
        ["failing", "unhealthy"].map(|name| if visit.param(name).is_empty() { "" } else { "true" });
    let query = [("namespace", namespace), ("text", words), ("failing", failing), ("unhealthy", unhealthy)];
    let asked = query.into_iter().chain([("after", after)]);
    let clients = async {
        if words.is_empty() || !after.is_empty() {
            Ok(None)
        } else {
            visit.ask::<ClientListView>("/roster/v1/clients", [("text", words)]).await.map(Some)
        }
    };
    let configs = async {
        if words.is_empty() || !after.is_empty() {
            Ok(Vec::new())
        } else {
            visit.ask("/roster/v1/configs", [("namespace", namespace), ("words", words), ("limit", CONFIGS)]).await
        }
    };
    let found = visit.ask::<SearchResultView>("/roster/v1/services/search", asked);
    let (found, clients, configs, namespaces) = tokio::join!(found, clients, configs, all_namespaces(visit));
    let found = found?;
    let page = |after: &str| url("/console/services", query.into_iter().chain([("after", after)]));
    let page = ServicesPage {
        frame: visit.frame(Section::Services, visit.text.services),
        namespaces: namespaces?,
        namespace,
        words,
        failing: !failing.is_empty(),
        unhealthy: !unhealthy.is_empty(),
        is_empty: found.is_empty()
            && words.is_empty()
            && visit.may_change(if namespace == "*" { &visit.home } else { namespace }, "", "orders"),
        configs: configs?,
        first: (!after.is_empty()).then(|| page("")),
        next: found.next.as_deref().map(page),
        clients: clients?.filter(|found| !found.clients.is_empty()),
        address: ip_in(words).map(|ip| address_url(&ip)),
        found,
    };
    Ok(page.render()?)
}
