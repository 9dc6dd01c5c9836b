//! One service: its instances, its callers, its subscribers, and what happened.

use std::collections::BTreeMap;

use askama::Template;
use roster_model::{ClientId, DEFAULT_GROUP, HostPort, Millis};
use serde::Deserialize;

use crate::{
    charts::Charts,
    dependencies::DependencyListView,
    frame::{Frame, PAGE_SIZE, Pager, Section, duration, moment, url},
    history::{self, HistoryView},
    services::state,
    texts::Texts,
    visit::{PageError, PageResult, Visit},
};

/// A page of the instances of a service, as the API returns it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct InstanceListView {
    pub(super) ephemeral: bool,
    pub(super) protect_threshold: Option<f64>,
    pub(super) metadata: BTreeMap<String, String>,
    pub(super) totals: InstanceTotalsView,
    pub(super) count: usize,
    pub(super) instances: Vec<InstanceRow>,
    missing: Vec<MissingRow>,
}

/// An instance that the service lost.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct MissingRow {
    ip: String,
    port: u16,
    cluster_name: String,
    since: Millis,
    reason: String,
}

impl MissingRow {
    fn address(&self) -> String {
        instance_address(&self.ip, self.port)
    }

    /// The time since which the instance is missing, formatted for the page.
    fn moment(&self) -> String {
        moment(self.since)
    }
}

impl InstanceListView {
    /// The protection threshold of the service, for display. `None` if it is not set or is 0.
    fn protection(&self) -> Option<f64> {
        self.protect_threshold.filter(|threshold| *threshold > 0.0)
    }
}

#[derive(Deserialize)]
pub(super) struct InstanceTotalsView {
    pub(super) instances: usize,
    pub(super) healthy: usize,
    pub(super) callable: usize,
    missing: usize,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct InstanceRow {
    pub(super) ip: String,
    pub(super) port: u16,
    pub(super) cluster_name: String,
    pub(super) weight: f64,
    pub(super) healthy: bool,
    pub(super) enabled: bool,
    pub(super) metadata: BTreeMap<String, String>,
    pub(super) health_reason: Option<String>,
    pub(super) health_since: Option<Millis>,
    pub(super) drained: bool,
    pub(super) registered_at: Option<Millis>,
    pub(super) node: Option<String>,
}

impl InstanceRow {
    /// The text `ip:port/cluster`, which identifies the instance in its service. Forms send this text to name the
    /// selected instances.
    pub(super) fn key(&self) -> String {
        format!("{}:{}/{}", self.ip, self.port, self.cluster_name)
    }

    pub(super) fn address(&self) -> String {
        instance_address(&self.ip, self.port)
    }

    /// The state of the instance in a word (drained, disabled, unhealthy or healthy; the first that applies), and the
    /// CSS class of its color.
    pub(super) fn state(&self, text: &Texts) -> (&'static str, &'static str) {
        if self.drained { (text.drained, "idle") } else { state_of_instance(text, self.enabled, self.healthy) }
    }

    /// Whether clients may call the instance: it is healthy and enabled, and its weight is above 0.
    pub(super) fn is_callable(&self) -> bool {
        self.healthy && self.enabled && self.weight > 0.0
    }

    /// Since when the instance has its health status from probes, as text. `None` without such a status.
    fn health_moment(&self) -> Option<String> {
        self.health_since.map(moment)
    }

    /// When the instance was registered, as text. `None` for a persistent instance.
    fn registered(&self) -> Option<String> {
        self.registered_at.map(moment)
    }
}

/// Formats `ip:port`, with brackets around an IPv6 address.
pub(super) fn instance_address(ip: &str, port: u16) -> String {
    HostPort { host: ip.into(), port }.to_string()
}

/// The state of an instance in a word, and the class of its color.
pub(super) fn state_of_instance(text: &Texts, enabled: bool, healthy: bool) -> (&'static str, &'static str) {
    match (enabled, healthy) {
        (false, _) => (text.disabled, "idle"),
        (_, false) => (text.unhealthy, "bad"),
        _ => (text.healthy, "good"),
    }
}

/// The `host:port` of a client, taken from its id.
pub(super) fn address_of_client(id: &str) -> String {
    let client = ClientId::from(id);
    let (host, port) = client.host_port();
    instance_address(host, port)
}

/// The subscribers of a service, as the API returns them.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SubscriberListView {
    pub(super) count: usize,
    pub(super) late: usize,
    pub(super) subscribers: Vec<SubscriberRow>,
    pub(super) silent_nodes: Vec<String>,
}

#[derive(Deserialize)]
pub(super) struct SubscriberRow {
    pub(super) node: String,
    pub(super) client: String,
    pub(super) agent: String,
    pub(super) app: String,
    pub(super) polls: bool,
    pub(super) late: Option<Millis>,
}

impl SubscriberRow {
    pub(super) fn address(&self) -> String {
        address_of_client(&self.client)
    }

    /// For how long the subscriber has lacked the newest list. None if it is not late.
    pub(super) fn late_for(&self, text: &Texts) -> Option<String> {
        self.late.map(|millis| duration(text, millis))
    }
}

/// The names of the service in the URL of a page.
pub(super) struct ServiceNames<'a> {
    pub(super) namespace: &'a str,
    pub(super) group: &'a str,
    pub(super) service: &'a str,
}

impl<'a> ServiceNames<'a> {
    /// Reads the names from the URL. The defaults are the visitor's home namespace and the default group.
    pub(super) fn of(visit: &'a Visit) -> Self {
        let group = Some(visit.param("group")).filter(|group| !group.is_empty()).unwrap_or(DEFAULT_GROUP);
        Self { namespace: visit.namespace(), group, service: visit.param("service") }
    }

    /// The namespace, group and service as query parameters, for URLs of both the API and the console.
    pub(super) fn query(&self) -> [(&'a str, &'a str); 3] {
        [("namespace", self.namespace), ("group", self.group), ("service", self.service)]
    }

    /// The URL of the service's page.
    pub(super) fn href(&self) -> String {
        url("/console/service", self.query())
    }

    /// The query string, without `?`, with which the browser watches this service for live updates.
    pub(super) fn watch(&self) -> String {
        url("", self.query()).trim_start_matches('?').to_owned()
    }

    /// The URL of the service's history.
    pub(super) fn history(&self) -> String {
        url("/console/history", self.query())
    }

    /// The URL of the history of one instance of the service.
    pub(super) fn history_of(&self, ip: &str, port: u16) -> String {
        url("/console/history", self.query().into_iter().chain([("ip", ip), ("port", &port.to_string())]))
    }

    /// Asks the API for the subscribers of this service, with the visitor's permissions.
    pub(super) async fn subscribers(&self, visit: &Visit) -> Result<SubscriberListView, PageError> {
        visit.ask("/roster/v1/services/subscribers", self.query()).await
    }

    /// Asks the API for the callers and the callees of this service, with the visitor's permissions.
    pub(super) async fn dependencies(&self, visit: &Visit) -> Result<DependencyListView, PageError> {
        visit.ask("/roster/v1/services/dependencies", self.query()).await
    }
}

#[derive(Template)]
#[template(path = "service.html")]
struct ServicePage<'a> {
    frame: Frame<'a>,
    names: ServiceNames<'a>,
    address: &'a str,
    all: InstanceListView,
    state: (&'static str, &'static str),
    readers: SubscriberListView,
    dependencies: DependencyListView,
    charts: Option<Charts>,
    may_change: bool,
    history: Option<HistoryView>,
    pager: Pager,
}

impl ServicePage<'_> {
    /// The counters at the top of the page: the label, the number, and the id of the section with the details.
    fn totals(&self) -> [(&'static str, usize, &'static str); 5] {
        let text = self.frame.text;
        let InstanceTotalsView { instances, healthy, callable, missing } = &self.all.totals;
        [
            (text.instances, *instances, "instances"),
            (text.healthy, *healthy, "instances"),
            (text.callable, *callable, "instances"),
            (text.missing, *missing, "instances"),
            (text.subscribers, self.readers.count, "subscribers"),
        ]
    }
}

/// `GET /console/service?namespace=&group=&service=&address=&page=`: the instances, subscribers, dependencies and
/// history of a service. For a service that is gone it shows only the history, if there is one.
pub(super) async fn show(visit: &Visit) -> PageResult {
    let names = ServiceNames::of(visit);
    let address = visit.param("address");
    let number = visit.page_number();
    let size = PAGE_SIZE.to_string();
    let wanted = number.to_string();
    let query = names.query().into_iter().chain([("address", address), ("pageNo", &wanted), ("pageSize", &size)]);
    let (all, readers, dependencies, charts, history) = tokio::join!(
        visit.ask::<InstanceListView>("/roster/v1/services/instances", query),
        names.subscribers(visit),
        names.dependencies(visit),
        Charts::of_service(visit, &names),
        HistoryView::latest(visit, names.query())
    );
    let all = match all {
        // It is gone, but people want to know why.
        Err(error) if error.is_not_found() => {
            return match history {
                Ok(Some(history)) if !history.events.is_empty() => history::show(visit).await,
                _ => Err(error),
            };
        }
        all => all?,
    };
    let [namespace, group, service] = names.query();
    let page = ServicePage {
        frame: visit.frame(Section::Services, names.service),
        state: state(
            visit.text,
            [all.totals.instances, all.totals.healthy, all.totals.callable],
            all.totals.missing > 0,
        ),
        may_change: visit.may_change(names.namespace, names.group, names.service),
        dependencies: dependencies?,
        charts: charts?,
        pager: Pager::new("/console/service", &[namespace, group, service, ("address", address)], number, all.count),
        readers: readers?,
        history: history?,
        names,
        address,
        all,
    };
    Ok(page.render()?)
}
