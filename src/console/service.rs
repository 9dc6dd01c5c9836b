//! One service: its instances, its callers, its subscribers, and what happened.

use askama::Template;
use roster_model::ResourceKind;
use roster_schema::{
    ErrorCode, InstanceDetail, InstancePage, InstancePageParams, InstanceTotals, ServiceInstance,
    ServiceName, ServiceParams, SubscriberList, SubscriberListParams, endpoints,
};

use crate::{
    charts::Charts,
    dependencies::{self, DependencyGraph},
    frame::{Frame, PAGE_SIZE, Pager, Section},
    history::{self, EventTable},
    incidents::{harmless_losses, read_incidents},
    links,
    page_context::{PageContext, PageResult},
    services::{availability_details, service_state},
    widgets::{Badge, KeyFigure, Texts},
};

/// The text `ip:port/cluster`, which identifies an instance in its service. Forms send this text to
/// name the selected instances.
pub(super) fn instance_key(instance: &ServiceInstance) -> String {
    format!("{}:{}/{}", instance.ip, instance.port, instance.cluster)
}

/// The state of an instance: disabled, unhealthy, not checked or healthy, whichever applies first.
pub(super) fn instance_state(
    frame: &Frame<'_>,
    enabled: bool,
    healthy: bool,
    not_checked: bool,
) -> Badge {
    match (enabled, healthy) {
        (false, _) => Badge::idle(frame.t("disabled")),
        (_, false) => Badge::bad(frame.t("unhealthy")),
        _ if not_checked => Badge::idle(frame.t("not-checked")),
        _ => Badge::good(frame.t("healthy")),
    }
}

/// Like [`instance_state`], but says so if the instance is in maintenance or drained.
pub(super) fn detailed_state(
    frame: &Frame<'_>,
    InstanceDetail {
        instance,
        drained,
        in_maintenance,
        ..
    }: &InstanceDetail,
) -> Badge {
    if *in_maintenance {
        Badge::idle(frame.t("in-maintenance"))
    } else if *drained {
        Badge::idle(frame.t("drained"))
    } else {
        instance_state(
            frame,
            instance.enabled,
            instance.healthy,
            instance.not_checked,
        )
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
    /// Why some or all instances get no traffic.
    diagnosis: Option<String>,
    /// Whether its instances were deregistered, and nobody calls it.
    is_harmless: bool,
    figures: [KeyFigure; 5],
    readers: SubscriberList,
    graph: DependencyGraph,
    /// Whether the visitor's permissions may hide configs that the instances listen to.
    may_hide_configs: bool,
    charts: Option<Charts>,
    may_change: bool,
    events: Option<EventTable>,
    pager: Pager,
    /// The links to the first and to the next page of subscribers.
    first_subscribers: Option<String>,
    next_subscribers: Option<String>,
}

/// `GET /console/service?namespace=&group=&service=&address=&page=`: the instances, subscribers,
/// dependencies and history of a service. For a service that does not exist it shows only the
/// explanation and the history, if the nodes know anything about it.
pub(super) async fn show(context: &PageContext) -> PageResult {
    let service = context.service();
    let address = context.param("address");
    let page_number = context.page_number();

    let page_params = InstancePageParams {
        service: service.reference(),
        address: address.into(),
        limit: PAGE_SIZE.into(),
        offset: (page_number - 1).saturating_mul(PAGE_SIZE).into(),
        sort: context.param("sort").into(),
        ..Default::default()
    };
    let service_params = ServiceParams {
        service: service.reference(),
    };
    let subscribers_after = context.param("subscribersAfter");
    let subscriber_params = SubscriberListParams {
        service: service.reference(),
        limit: PAGE_SIZE.into(),
        after: subscribers_after.into(),
    };
    let (listing, readers, dependencies, charts, events) = tokio::join!(
        context.ask(endpoints::LIST_ALL_INSTANCES, &page_params),
        context.ask(endpoints::LIST_SUBSCRIBERS, &subscriber_params),
        context.ask(endpoints::LIST_DEPENDENCIES, &service_params),
        Charts::read_for_service(context, &service),
        EventTable::latest(context, Some(&service))
    );

    // If the service is gone, or could never register, people want to know why.
    let is_gone = matches!(&listing, Err(error) if error.is(ErrorCode::ServiceNotFound));
    if is_gone && matches!(events, Ok(Some(_))) {
        return history::show(context).await;
    }

    let listing = listing?;
    let readers = readers?;
    let totals = &listing.totals;

    let is_harmless = totals.ready_count == 0
        && totals.lost_count > 0
        && harmless_losses(read_incidents(context).await?.as_ref()).contains(&service);
    let mut state = service_state(context.language, totals);
    let mut figures = key_figures(context, totals, &readers);
    if is_harmless {
        state = Badge::idle(context.t("deregistered"));
        for figure in &mut figures {
            figure.is_alarming = false;
        }
    }

    let events = events?;
    let is_impaired = totals.ready_count == 0 || totals.lost_count > 0;
    let diagnosis = events
        .as_ref()
        .filter(|events| is_impaired || events.has_problem)
        .and_then(|events| events.diagnosis.clone());

    let page = ServicePage {
        frame: context.frame(Section::Services, service.name.as_str()),
        state,
        diagnosis,
        is_harmless,
        figures,
        may_change: context.may_change(&service),
        graph: DependencyGraph {
            list: dependencies?,
        },
        may_hide_configs: context
            .principal
            .has_filtered_view(ResourceKind::Configs, None),
        charts: charts?,
        pager: Pager::new(context, listing.count),
        first_subscribers: (!subscribers_after.is_empty()).then(|| subscribers_url(context, "")),
        next_subscribers: readers
            .next
            .as_deref()
            .map(|after| subscribers_url(context, after)),
        readers,
        events,
        service: &service,
        address,
        all: listing,
    };
    Ok(page.render()?)
}

/// The URL of this page with the subscribers from the cursor `after` on.
fn subscribers_url(context: &PageContext, after: &str) -> String {
    context.url_with("subscribersAfter", after) + "#subscribers"
}

/// The numbers at the top of the page.
fn key_figures(
    context: &PageContext,
    totals: &InstanceTotals,
    subscribers: &SubscriberList,
) -> [KeyFigure; 5] {
    let is_complete =
        subscribers.unresponsive_nodes.is_empty() && subscribers.down_nodes.is_empty();
    [
        KeyFigure::new(context.t("instances"), totals.instance_count, "#instances"),
        KeyFigure::new(
            context.t("healthy"),
            totals.healthy_count - totals.not_checked_count,
            "#instances",
        ),
        KeyFigure::new(
            context.t("available"),
            totals.availability.available_count,
            "#instances",
        ),
        KeyFigure::of_failures(context.t("missing"), totals.lost_count, "#instances"),
        KeyFigure::of_nodes(
            context.t("subscribers"),
            subscribers.count,
            is_complete,
            "#subscribers",
        ),
    ]
}
