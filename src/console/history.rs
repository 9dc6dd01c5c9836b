//! What happened to instances, and why. The texts are those of `roster explain`.

use std::collections::{BTreeMap, BTreeSet};

use askama::Template;
use roster_model::Millis;
use serde::Deserialize;
use serde_json::Value;

use crate::{
    clients::ClientListView,
    frame::{Frame, Section, moment, service_url, url},
    service::{ServiceNames, instance_address, state_of_instance},
    texts::Texts,
    visit::{PageError, PageResult, Visit},
};

/// Events on pages about something else.
const LATEST: usize = 12;
/// Events of each node for a page. Nodes also note what subscribers acknowledge, so fewer are shown.
const ASKED: &str = "200";
/// Subscribers may still acknowledge a change that is younger, in milliseconds.
const YOUNG: Millis = 3_000;

/// What happened, as the API returns it.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct HistoryView {
    answer: Vec<String>,
    instances: Vec<RegisteredRow>,
    pub(super) events: Vec<EventRow>,
    begins: Millis,
    now: Millis,
    cut: bool,
    silent_nodes: Vec<String>,
    down_nodes: Vec<String>,
}

/// An instance that is registered now.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RegisteredRow {
    namespace: String,
    group: String,
    service: String,
    ip: String,
    port: u16,
    healthy: bool,
    enabled: bool,
    weight: f64,
}

/// An event of the timeline.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct EventRow {
    at: Millis,
    namespace: Option<String>,
    group: Option<String>,
    service: Option<String>,
    ip: Option<String>,
    port: Option<u16>,
    cluster_name: Option<String>,
    event: String,
    /// The values before a change by a person.
    #[serde(default)]
    before: BTreeMap<String, Value>,
    pub(super) text: String,
}

/// A request that takes back a change.
pub(super) struct UndoForm<'a> {
    pub(super) path: &'static str,
    pub(super) texts: Vec<(&'static str, &'a str)>,
    /// Values in JSON.
    pub(super) literals: Vec<(&'a str, String)>,
}

impl HistoryView {
    /// Fetches the newest [`LATEST`] events that match `query`, the parameters of `/roster/v1/explain`. `None` if this
    /// node's flight recorder is off.
    pub(super) async fn latest<'a>(
        visit: &Visit,
        query: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Option<Self>, PageError> {
        let query = query.into_iter().chain([("limit", ASKED)]);
        let history = visit.ask_if_recorded::<Self>("/roster/v1/explain", query).await?;
        Ok(history.map(|mut history| {
            history.events = history.events.split_off(history.events.len().saturating_sub(LATEST));
            history.with_undo(visit)
        }))
    }

    /// Decides which events get an undo button: keeps `before` only for changes that are still in effect, and that the
    /// visitor may take back.
    fn with_undo(mut self, visit: &Visit) -> Self {
        let mut replaced = BTreeSet::new();
        let mut inherited = BTreeSet::new();
        for one in self.events.iter_mut().rev() {
            let (Some(namespace), Some(group), Some(service)) = (&one.namespace, &one.group, &one.service) else {
                continue;
            };
            let instance = (namespace.clone(), group.clone(), service.clone(), one.ip.clone(), one.port);
            if one.event == "inherited" {
                inherited.insert(instance.clone());
            }
            let ended: &[&str] = match one.event.as_str() {
                "ended" if !inherited.remove(&instance) => &["weight", "enabled", "drained"],
                "ended" | "registered" | "undrained" => &["drained"],
                _ => &[],
            };
            replaced.extend(ended.iter().map(|name| (instance.clone(), (*name).to_owned())));
            one.before.retain(|name, _| {
                replaced.insert((instance.clone(), name.clone())) && visit.may_change(namespace, group, service)
            });
        }
        self
    }

    /// Whether the newest event is so recent that acknowledgements of subscribers may still be added to it. The page
    /// then asks the browser to refresh it again.
    pub(super) fn is_young(&self) -> bool {
        self.events.last().is_some_and(|event| self.now.saturating_sub(event.at) < YOUNG)
    }

    /// The nodes that are silent or down, and whose events the history therefore lacks.
    fn missing(&self) -> Vec<&String> {
        self.silent_nodes.iter().chain(&self.down_nodes).collect()
    }

    /// The time since which events are recorded, as text.
    fn begins(&self) -> String {
        moment(self.begins)
    }
}

impl RegisteredRow {
    /// The URL of the page of the instance's service.
    fn href(&self) -> String {
        service_url(&self.namespace, &self.group, &self.service)
    }

    fn address(&self) -> String {
        instance_address(&self.ip, self.port)
    }

    /// The state of the instance in a word (disabled, unhealthy or healthy), and the CSS class of its color.
    fn state(&self, text: &Texts) -> (&'static str, &'static str) {
        state_of_instance(text, self.enabled, self.healthy)
    }
}

impl EventRow {
    /// The time of the event, formatted for the page.
    pub(super) fn moment(&self) -> String {
        moment(self.at)
    }

    /// Identifies the event on the page, so that a live update never moves a button to another event.
    pub(super) fn key(&self) -> String {
        format!("{} {} {:?}", self.at, self.event, self.instance().map(|(_, href)| href))
    }

    /// The request behind the event's undo button: it ends a drain, or restores overridden values. None if nothing can
    /// be undone.
    pub(super) fn undo(&self) -> Option<UndoForm<'_>> {
        let names = [&self.namespace, &self.group, &self.service, &self.ip, &self.cluster_name].map(Option::as_deref);
        let mut texts: Vec<_> = ["namespace", "group", "service", "ip", "cluster"]
            .into_iter()
            .zip(names.map(Option::unwrap_or_default))
            .collect();
        let mut literals =
            vec![("port", self.port.filter(|_| !self.before.is_empty())?.to_string()), ("undo", "true".to_owned())];
        if self.before.contains_key("drained") {
            texts.pop();
            return Some(UndoForm { path: "/roster/v1/instances/drain", texts, literals });
        }
        literals.extend(self.before.iter().map(|(name, value)| (name.as_str(), value.to_string())));
        Some(UndoForm { path: "/roster/v1/instances/override", texts, literals })
    }

    /// The name and the console URL of the event's service. `None` if the event is about no service.
    pub(super) fn service(&self) -> Option<(&str, String)> {
        let namespace = self.namespace.as_ref()?;
        let group = self.group.as_ref()?;
        let service = self.service.as_ref()?;
        Some((service, service_url(namespace, group, service)))
    }

    /// The address of the event's instance, and the URL of its history. `None` if the event is about no instance.
    pub(super) fn instance(&self) -> Option<(String, String)> {
        let ip = self.ip.as_ref()?;
        let port = self.port?;
        let names = ServiceNames {
            namespace: self.namespace.as_ref()?,
            group: self.group.as_ref()?,
            service: self.service.as_ref()?,
        };
        Some((instance_address(ip, port), names.history_of(ip, port)))
    }
}

#[derive(Template)]
#[template(path = "history.html")]
struct HistoryPage<'a> {
    frame: Frame<'a>,
    names: ServiceNames<'a>,
    ip: &'a str,
    /// Whether events are about several instances.
    is_named: bool,
    /// Everything at the same IP address.
    neighbours: String,
    history: HistoryView,
    clients: Option<ClientListView>,
}

/// The URL of the history of all instances at an IP address.
pub(super) fn address_url(ip: &str) -> String {
    url("/console/history", [("ip", ip)])
}

/// `GET /console/history?namespace=&group=&service=&ip=&port=`: the history of a service, of an instance, or of an
/// address with all services on it. Without parameters it is the history of everything.
pub(super) async fn show(visit: &Visit) -> PageResult {
    let names = ServiceNames::of(visit);
    let ip = visit.param("ip");
    let port = visit.param("port");
    let query = names.query().into_iter().chain([("ip", ip), ("port", port), ("limit", ASKED)]);
    let is_address = names.service.is_empty() && !ip.is_empty();
    let clients = async {
        if is_address {
            visit.ask::<ClientListView>("/roster/v1/clients", [("ip", ip)]).await.map(Some)
        } else {
            Ok(None)
        }
    };
    let (history, clients) = tokio::join!(visit.ask::<HistoryView>("/roster/v1/explain", query), clients);
    let title = match port.parse() {
        Ok(port) => instance_address(ip, port),
        Err(_) if !ip.is_empty() => ip.to_owned(),
        Err(_) if !names.service.is_empty() => names.service.to_owned(),
        Err(_) => visit.text.history.to_owned(),
    };
    let page = HistoryPage {
        frame: visit.frame(Section::Services, title),
        is_named: names.service.is_empty() || ip.is_empty(),
        names,
        ip,
        neighbours: address_url(ip),
        history: history?.with_undo(visit),
        clients: clients?,
    };
    Ok(page.render()?)
}
