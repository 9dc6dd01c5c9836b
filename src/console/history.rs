//! What happened to instances, and why. The texts are those of `roster explain`.

use std::collections::{BTreeMap, BTreeSet};

use askama::Template;
use compact_str::CompactString;
use roster_model::Millis;
use roster_ops::explain::MAX_EVENTS;
use roster_schema::{
    ClientSearchParams, ClientSearchResult, ErrorCode, ExplainParams, ExplainResponse, QueryNumber,
    RecordedEvent, RegisteredInstance, ReplacedValues, ServiceName, endpoints,
};
use serde_json::json;

use crate::{
    frame::{Frame, Section},
    links,
    maintenance::{MaintenanceRow, may_drain_hosts, read_maintenance},
    page_context::{PageContext, PageError, PageResult, none_if},
    plan::seen,
    service::instance_state,
    widgets::Texts,
};

/// Events on pages about something else.
const LATEST: usize = 12;
/// Events of each node for a page. Nodes also note what subscribers acknowledge, so fewer are
/// shown.
const EVENTS_PER_NODE: usize = 200;
/// Subscribers may still acknowledge a change that is younger, in milliseconds.
const ACK_WINDOW_MILLIS: Millis = 3_000;
/// A process registers or loses all its services within this many milliseconds.
const SAME_PROCESS_MILLIS: Millis = 5_000;

/// The events on a page, the newest first.
pub(super) struct EventTable {
    pub(super) rows: Vec<EventRow>,
    /// Whether the newest event is so recent that acknowledgements of subscribers may still be
    /// added to it. The page then asks the browser to refresh it again.
    pub(super) may_get_acks: bool,
    /// The nodes whose events are missing.
    pub(super) missing_nodes: Vec<CompactString>,
    /// Whether the visitor's permissions may hide some events.
    pub(super) is_filtered: bool,
    /// The first text of the summary, which describes the newest problem if there is one.
    pub(super) diagnosis: Option<String>,
    /// Whether a registered instance has a problem, or the last registration was denied.
    pub(super) has_problem: bool,
}

/// An event with its links.
pub(super) struct EventRow {
    pub(super) event: RecordedEvent,
    /// The service that it is about, if any.
    pub(super) service: Option<ServiceName>,
    /// The values that its undo button restores. `None` if it has no such button.
    pub(super) undo: Option<ReplacedValues>,
    /// For that button: the values of the instance when the page was rendered, if they are known.
    pub(super) seen: Option<String>,
    /// The other services in which the same happened to the same address.
    pub(super) other_services: Vec<ServiceName>,
}

/// Follows the events of one instance from the newest to the oldest, to find the changes by
/// operators that are still in effect. Only those can be undone.
#[derive(Default)]
struct UndoTracker {
    /// Whether a newer event has replaced or ended the override of each value.
    weight_superseded: bool,
    enabled_superseded: bool,
    drain_superseded: bool,
    /// Whether a newer registration has inherited the overrides, so that they outlived an end.
    is_inherited: bool,
    /// Whether the instance is registered now, and all events so far are newer than its
    /// registration. An end is then that of an earlier connection, as after a restart of the nodes.
    is_current: bool,
}

impl UndoTracker {
    /// Takes the next older event, and returns the values that its undo would restore.
    fn step_back(&mut self, event: &RecordedEvent) -> Option<ReplacedValues> {
        let kind = &event.event;
        self.note_ended_overrides(kind);

        // The event has the old values of what it changed. An undo must leave out those that a
        // newer event has changed again.
        let before = event.old_values.as_ref()?;
        let mut undo = before.clone();
        if self.weight_superseded {
            undo.weight = None;
        }
        if self.enabled_superseded {
            undo.enabled = None;
        }
        if self.drain_superseded {
            undo.drained = None;
        }

        // This event in turn supersedes older changes of the same values.
        self.weight_superseded |= before.weight.is_some();
        self.enabled_superseded |= before.enabled.is_some();
        self.drain_superseded |= before.drained.is_some();

        if undo == ReplacedValues::default() {
            return None;
        }
        Some(undo)
    }

    /// Notes which overrides an event of this `kind` has ended.
    fn note_ended_overrides(&mut self, kind: &str) {
        match kind {
            "inherited" => self.is_inherited = true,
            // An inheritance says nothing about the ends before the override.
            "set" => self.is_inherited = false,
            "undrained" => self.drain_superseded = true,
            "registered" => {
                self.drain_superseded = true;
                self.is_current = false;
            }
            "ended" if !self.is_current => {
                self.drain_superseded = true;
                if !self.is_inherited {
                    self.weight_superseded = true;
                    self.enabled_superseded = true;
                }
            }
            _ => {}
        }
    }
}

/// The service that an event is about, if any.
fn event_service(event: &RecordedEvent) -> Option<ServiceName> {
    Some(ServiceName {
        namespace: event.namespace.clone()?,
        group: event.group.clone()?,
        name: event.service.clone()?,
    })
}

/// The instance of an event, if it is among `instances`.
fn instance_of<'a>(
    event: &RecordedEvent,
    instances: &'a [RegisteredInstance],
) -> Option<&'a RegisteredInstance> {
    let service = event_service(event)?;
    instances.iter().find(|instance| {
        (Some(&instance.ip), Some(instance.port)) == (event.ip.as_ref(), event.port)
            && service_of(instance) == service
    })
}

/// The values of an instance that an `undo` replaces.
fn seen_before_undo(instance: &RegisteredInstance, undo: &ReplacedValues) -> String {
    seen(&json!({
        "weight": instance.weight,
        "enabled": instance.enabled,
        "drained": undo.drained.map(|_| true),
    }))
}

fn service_of(instance: &RegisteredInstance) -> ServiceName {
    ServiceName {
        namespace: instance.namespace.clone(),
        group: instance.group.clone(),
        name: instance.service.clone(),
    }
}

impl EventTable {
    /// Fetches the newest [`LATEST`] events of `service`, or of the page's namespace. `None` if
    /// this node's flight recorder is off.
    pub(super) async fn latest(
        context: &PageContext,
        service: Option<&ServiceName>,
    ) -> Result<Option<Self>, PageError> {
        let params = ExplainParams {
            service: service.map(ServiceName::reference).unwrap_or_default(),
            only_namespace: context.namespace().into(),
            limit: EVENTS_PER_NODE.into(),
            ..Default::default()
        };
        let history = context.ask(endpoints::EXPLAIN, &params).await;
        let Some(mut history) = none_if(ErrorCode::RecorderOff, history)? else {
            return Ok(None);
        };

        let mut table = Self::new(context, &mut history);
        table.keep_latest();
        Ok(Some(table))
    }

    /// Keeps [`LATEST`] rows. What happened to one process in all its services becomes one row, so
    /// that the interfaces of one application do not displace everything else.
    fn keep_latest(&mut self) {
        for row in std::mem::take(&mut self.rows) {
            if let Some(kept) = self.rows.iter_mut().find(|kept| kept.stands_for(&row)) {
                kept.absorb(row);
            } else if self.rows.len() < LATEST {
                self.rows.push(row);
            }
        }
    }

    /// Moves the events of a history into a table. An event gets an undo button only for values
    /// that are still in effect, and that the visitor may change.
    fn new(context: &PageContext, history: &mut ExplainResponse) -> Self {
        let now = history.generated_at;
        let mut trackers = BTreeMap::<_, UndoTracker>::new();
        let mut rows = Vec::new();
        for event in history.events.drain(..).rev() {
            let service = event_service(&event);
            let undo = service.as_ref().and_then(|service| {
                let instance = (service.clone(), event.ip.clone(), event.port);
                let tracker = trackers.entry(instance).or_insert_with(|| UndoTracker {
                    is_current: instance_of(&event, &history.instances).is_some(),
                    ..UndoTracker::default()
                });
                let restorable = tracker.step_back(&event)?;
                context.may_change(service).then_some(restorable)
            });
            let seen = undo.as_ref().and_then(|undo| {
                let instance = instance_of(&event, &history.instances)?;
                Some(seen_before_undo(instance, undo))
            });
            rows.push(EventRow {
                seen,
                event,
                service,
                undo,
                other_services: Vec::new(),
            });
        }

        Self {
            may_get_acks: rows
                .first()
                .is_some_and(|row| now.saturating_sub(row.event.at) < ACK_WINDOW_MILLIS),
            missing_nodes: [&history.unresponsive_nodes[..], &history.down_nodes[..]].concat(),
            is_filtered: history.filtered_by_permissions,
            diagnosis: history.answer.first().cloned(),
            has_problem: history.has_problem,
            rows,
        }
    }
}

impl EventRow {
    /// Makes this row stand for `other` too. It shows the service with the shortest name, which for
    /// Dubbo is the application.
    fn absorb(&mut self, mut other: Self) {
        let name_length = |row: &Self| row.service.as_ref().map(|service| service.name.len());
        if name_length(&other) < name_length(self) {
            std::mem::swap(&mut self.service, &mut other.service);
            self.event.message = other.event.message;
        }
        self.other_services.extend(other.service);
    }

    /// Whether `other` says the same about the same address, in one more service.
    fn stands_for(&self, other: &Self) -> bool {
        let (Some((service, ip, port)), Some((other_service, other_ip, other_port))) =
            (self.instance(), other.instance())
        else {
            return false;
        };

        // Only what clients do has a cause. The changes of operators keep their own undo buttons.
        let is_same_event = self.event.cause.is_some()
            && (&self.event.event, &self.event.cause) == (&other.event.event, &other.event.cause)
            && self.event.at.abs_diff(other.event.at) <= SAME_PROCESS_MILLIS;
        let is_new_service =
            service != other_service && !self.other_services.contains(other_service);
        is_same_event && is_new_service && (ip, port) == (other_ip, other_port)
    }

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
    /// Whether a larger limit would show older events.
    may_show_older: bool,
    clients: Option<ClientSearchResult>,
    /// On the page of a host: its maintenance, and the namespaces in which the visitor can drain
    /// it.
    maintenance: Vec<MaintenanceRow>,
    drainable_namespaces: Vec<CompactString>,
    /// The reason of its maintenance, preferably in the namespace of the page.
    drain_reason: CompactString,
}

/// `GET /console/history?namespace=&group=&service=&ip=&port=`: the history of a service, of an
/// instance, or of an address with all services on it. Without parameters it is the history of
/// everything, and with only a namespace that of the namespace.
pub(super) async fn show(context: &PageContext) -> PageResult {
    let service = context.service();
    let ip = context.param("ip");
    let port = context.param("port");
    let limit = match context.param("older") {
        "" => EVENTS_PER_NODE,
        _ => MAX_EVENTS,
    };

    let params = ExplainParams {
        service: service.reference(),
        ip: ip.into(),
        port: QueryNumber::unparsed(port),
        only_namespace: context.param("namespace").into(),
        limit: limit.into(),
        ..Default::default()
    };
    let (history, clients) = tokio::join!(
        context.ask(endpoints::EXPLAIN, &params),
        find_clients(context, &service, ip)
    );
    let mut history = history?;
    let events = EventTable::new(context, &mut history);

    let mut maintenance = Vec::new();
    let mut drainable_namespaces = Vec::new();
    if service.name.is_empty() && !ip.is_empty() && port.is_empty() {
        maintenance = read_maintenance(context, ip).await?;
        drainable_namespaces = find_drainable_namespaces(context, &history.instances);
    }

    let title = page_title(context, &service, ip, port);
    let page = HistoryPage {
        frame: context.frame(Section::Services, title),
        service,
        ip,
        may_show_older: history.truncated && limit < MAX_EVENTS,
        history,
        events,
        clients: clients?,
        drain_reason: maintenance
            .iter()
            .min_by_key(|row| row.host.namespace != context.namespace())
            .map(|row| row.host.reason.clone())
            .unwrap_or_default(),
        maintenance,
        drainable_namespaces,
    };
    Ok(page.render()?)
}

/// The namespaces in which the visitor may drain a host with these instances. A host that is down
/// has none, and can be drained in the namespace of the page.
fn find_drainable_namespaces(
    context: &PageContext,
    instances: &[RegisteredInstance],
) -> Vec<CompactString> {
    let mut namespaces: BTreeSet<&str> =
        instances.iter().map(|one| one.namespace.as_str()).collect();
    if namespaces.is_empty() {
        namespaces.insert(context.namespace());
    }
    namespaces
        .into_iter()
        .filter(|namespace| may_drain_hosts(context, namespace))
        .map(CompactString::from)
        .collect()
}

/// The most specific thing that the URL names: an instance, a host, or a service.
fn page_title(context: &PageContext, service: &ServiceName, ip: &str, port: &str) -> String {
    if let Ok(port) = port.parse() {
        links::address(ip, port)
    } else if !ip.is_empty() {
        ip.to_owned()
    } else if !service.name.is_empty() {
        service.name.to_string()
    } else {
        context.t("history").into_owned()
    }
}

/// Finds the subscribers at `ip`. `None` unless the page is about that address in all services.
async fn find_clients(
    context: &PageContext,
    service: &ServiceName,
    ip: &str,
) -> Result<Option<ClientSearchResult>, PageError> {
    if !service.name.is_empty() || ip.is_empty() {
        return Ok(None);
    }

    let params = ClientSearchParams {
        ip: ip.into(),
        ..Default::default()
    };
    Ok(Some(context.ask(endpoints::FIND_CLIENTS, &params).await?))
}
