//! What happened to instances, and why. The texts are those of `roster explain`.

use std::collections::BTreeSet;

use askama::Template;
use roster_model::Millis;
use roster_schema::{
    ClientSearchResult, ErrorCode, ExplainResponse, RecordedEvent, RegisteredInstance,
    ReplacedValues, ServiceName,
};

use crate::{
    frame::{Frame, Section},
    links::{self, service_query},
    service::instance_state,
    visit::{PageError, PageResult, Visit},
    widgets::Texts,
};

/// Events on pages about something else.
const LATEST: usize = 12;
/// Events of each node for a page. Nodes also note what subscribers acknowledge, so fewer are
/// shown.
const ASKED: &str = "200";
/// Subscribers may still acknowledge a change that is younger, in milliseconds.
const YOUNG: Millis = 3_000;

/// The events on a page, the newest first.
pub(super) struct EventTable {
    pub(super) rows: Vec<EventRow>,
    /// Whether the newest event is so recent that acknowledgements of subscribers may still be
    /// added to it. The page then asks the browser to refresh it again.
    pub(super) is_young: bool,
}

/// An event with its links.
pub(super) struct EventRow {
    pub(super) event: RecordedEvent,
    /// The service that it is about, if any.
    pub(super) service: Option<ServiceName>,
    /// The values that its undo button restores. `None` if it has no such button.
    pub(super) undo: Option<ReplacedValues>,
}

impl EventTable {
    /// Fetches the newest [`LATEST`] events that match `query`, the parameters of
    /// `/roster/v1/explain`. `None` if this node's flight recorder is off.
    pub(super) async fn latest<'a>(
        visit: &Visit,
        query: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Option<Self>, PageError> {
        let query = query.into_iter().chain([("limit", ASKED)]);
        let history = visit
            .ask_unless(ErrorCode::RecorderOff, "/roster/v1/explain", query)
            .await?;
        Ok(history.map(|ExplainResponse { events, now, .. }| {
            Self::new(visit, events.into_iter().rev().take(LATEST), now)
        }))
    }

    /// Builds the table from events, the newest first. An event gets an undo button only for values
    /// that are still in effect, and that the visitor may change.
    fn new(visit: &Visit, events: impl Iterator<Item = RecordedEvent>, now: Millis) -> Self {
        let mut replaced = BTreeSet::new();
        let mut inherited = BTreeSet::new();
        let mut rows = Vec::new();
        for event in events {
            let (Some(namespace), Some(group), Some(name)) = (
                event.namespace.clone(),
                event.group.clone(),
                event.service.clone(),
            ) else {
                rows.push(EventRow {
                    event,
                    service: None,
                    undo: None,
                });
                continue;
            };
            let instance = (
                namespace.clone(),
                group.clone(),
                name.clone(),
                event.ip.clone(),
                event.port,
            );
            let service = ServiceName {
                namespace,
                group,
                name,
            };
            if event.event == "inherited" {
                inherited.insert(instance.clone());
            }
            let ended: &[&str] = match event.event.as_str() {
                "ended" if !inherited.remove(&instance) => &["weight", "enabled", "drained"],
                "ended" | "registered" | "undrained" => &["drained"],
                _ => &[],
            };
            replaced.extend(ended.iter().map(|name| (instance.clone(), *name)));
            let mut is_latest = |name| replaced.insert((instance.clone(), name));
            let undo = event.before.as_ref().map(|before| ReplacedValues {
                weight: before.weight.filter(|_| is_latest("weight")),
                enabled: before.enabled.filter(|_| is_latest("enabled")),
                drained: before.drained.filter(|_| is_latest("drained")),
            });
            let undo = undo.filter(|values| {
                *values != ReplacedValues::default() && visit.may_change(&service)
            });
            rows.push(EventRow {
                event,
                service: Some(service),
                undo,
            });
        }
        Self {
            is_young: rows
                .first()
                .is_some_and(|row| now.saturating_sub(row.event.at) < YOUNG),
            rows,
        }
    }
}

impl EventRow {
    /// The service, the IP address and the port of the event's instance. `None` if it is about no
    /// instance.
    pub(super) fn instance(&self) -> Option<(&ServiceName, &str, u16)> {
        Some((
            self.service.as_ref()?,
            self.event.ip.as_ref()?,
            self.event.port?,
        ))
    }

    /// Identifies the event on the page, so that a live update never moves a button to another
    /// event.
    pub(super) fn key(&self) -> String {
        format!(
            "{} {} {:?}",
            self.event.at,
            self.event.event,
            self.instance()
        )
    }
}

#[derive(Template)]
#[template(path = "history.html")]
struct HistoryPage<'a> {
    frame: Frame<'a>,
    /// Its name is empty if the page is about all services.
    service: ServiceName,
    ip: &'a str,
    history: ExplainResponse,
    events: EventTable,
    clients: Option<ClientSearchResult>,
}

impl HistoryPage<'_> {
    fn service_of(&self, instance: &RegisteredInstance) -> ServiceName {
        ServiceName {
            namespace: instance.namespace.clone(),
            group: instance.group.clone(),
            name: instance.service.clone(),
        }
    }
}

/// `GET /console/history?namespace=&group=&service=&ip=&port=`: the history of a service, of an
/// instance, or of an address with all services on it. Without parameters it is the history of
/// everything.
pub(super) async fn show(visit: &Visit) -> PageResult {
    let service = visit.service();
    let ip = visit.param("ip");
    let port = visit.param("port");
    let query =
        service_query(&service)
            .into_iter()
            .chain([("ip", ip), ("port", port), ("limit", ASKED)]);
    let is_address = service.name.is_empty() && !ip.is_empty();
    let clients = async {
        if is_address {
            visit
                .ask("/roster/v1/clients", [("ip", ip)])
                .await
                .map(Some)
        } else {
            Ok(None)
        }
    };
    let (history, clients) = tokio::join!(
        visit.ask::<ExplainResponse>("/roster/v1/explain", query),
        clients
    );
    let title = match port.parse() {
        Ok(port) => links::address(ip, port),
        Err(_) if !ip.is_empty() => ip.to_owned(),
        Err(_) if !service.name.is_empty() => service.name.to_string(),
        Err(_) => visit.t("history").into_owned(),
    };
    let mut history = history?;
    let events = EventTable::new(visit, history.events.drain(..).rev(), history.now);
    let frame = visit.frame(Section::Services, title);
    Ok(HistoryPage {
        frame,
        service,
        ip,
        history,
        events,
        clients: clients?,
    }
    .render()?)
}
