//! One service: its instances, its callers, its subscribers, and what happened.

use askama::Template;
use roster_schema::{
    DependencyList, ErrorCode, Host, InstanceDetail, InstancePage, InstanceTotals, ServiceName,
    SubscriberList,
};

use crate::{
    charts::Charts,
    dependencies::{self, DependencyGraph},
    frame::{Frame, PAGE_SIZE, Pager, Section},
    history::{self, EventTable},
    links::{self, service_query},
    services::service_state,
    visit::{PageResult, Visit},
    widgets::{Badge, KeyFigure, Texts},
};

/// The text `ip:port/cluster`, which identifies an instance in its service. Forms send this text to
/// name the selected instances.
pub(super) fn instance_key(host: &Host) -> String {
    format!("{}:{}/{}", host.ip, host.port, host.cluster_name)
}

/// The state of an instance: disabled, unhealthy or healthy, whichever applies first.
pub(super) fn instance_state(frame: &Frame<'_>, enabled: bool, healthy: bool) -> Badge {
    match (enabled, healthy) {
        (false, _) => Badge::idle(frame.t("disabled")),
        (_, false) => Badge::bad(frame.t("unhealthy")),
        _ => Badge::good(frame.t("healthy")),
    }
}

/// Like [`instance_state`], but says so if the instance is drained.
pub(super) fn detailed_state(
    frame: &Frame<'_>,
    InstanceDetail { host, drained, .. }: &InstanceDetail,
) -> Badge {
    if *drained {
        Badge::idle(frame.t("drained"))
    } else {
        instance_state(frame, host.enabled, host.healthy)
    }
}

#[derive(Template)]
#[template(path = "service.html")]
struct ServicePage<'a> {
    frame: Frame<'a>,
    service: &'a ServiceName,
    /// The filter for the instances.
    address: &'a str,
    all: InstancePage,
    state: Badge,
    figures: [KeyFigure; 5],
    readers: SubscriberList,
    graph: DependencyGraph,
    charts: Option<Charts>,
    may_change: bool,
    events: Option<EventTable>,
    pager: Pager,
}

/// `GET /console/service?namespace=&group=&service=&address=&page=`: the instances, subscribers,
/// dependencies and history of a service. For a service that is gone it shows only the history, if
/// there is one.
pub(super) async fn show(visit: &Visit) -> PageResult {
    let service = visit.service();
    let names = service_query(&service);
    let address = visit.param("address");
    let number = visit.page_number();
    let size = PAGE_SIZE.to_string();
    let wanted = number.to_string();
    let query = names.into_iter().chain([
        ("address", address),
        ("pageNo", &wanted),
        ("pageSize", &size),
    ]);
    let (all, readers, dependencies, charts, events) = tokio::join!(
        visit.ask::<InstancePage>("/roster/v1/services/instances", query),
        visit.ask::<SubscriberList>("/roster/v1/services/subscribers", names),
        visit.ask::<DependencyList>("/roster/v1/services/dependencies", names),
        Charts::of_service(visit, &service),
        EventTable::latest(visit, names)
    );
    let all = match all {
        // It is gone, but people want to know why.
        Err(error) if error.is(ErrorCode::ServiceNotFound) => {
            return match events {
                Ok(Some(events)) if !events.rows.is_empty() => history::show(visit).await,
                _ => Err(error),
            };
        }
        all => all?,
    };
    let readers = readers?;
    let InstanceTotals {
        instances,
        healthy,
        callable,
        missing,
        ..
    } = all.totals;
    let page = ServicePage {
        frame: visit.frame(Section::Services, service.name.as_str()),
        state: service_state(visit.language, [instances, healthy, callable], missing > 0),
        figures: [
            KeyFigure::new(visit.t("instances"), instances, "#instances"),
            KeyFigure::new(visit.t("healthy"), healthy, "#instances"),
            KeyFigure::new(visit.t("callable"), callable, "#instances"),
            KeyFigure::of_failures(visit.t("missing"), missing, "#instances"),
            KeyFigure::new(
                visit.t("subscribers"),
                readers.count as usize,
                "#subscribers",
            ),
        ],
        may_change: visit.may_change(&service),
        graph: DependencyGraph::new(dependencies?),
        charts: charts?,
        pager: Pager::new(
            "/console/service",
            &[&names[..], &[("address", address)]].concat(),
            number,
            all.count,
        ),
        readers,
        events: events?,
        service: &service,
        address,
        all,
    };
    Ok(page.render()?)
}
