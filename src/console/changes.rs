//! The confirmation page for changes of instances, with their effect.

use askama::Template;
use roster_schema::{
    DependencyEntry, DependencyList, InstanceDetail, InstancePage, ServiceName, SubscriberList,
};

use crate::{
    dependencies,
    frame::{Frame, Section},
    links::{self, service_query},
    service::{detailed_state, instance_key},
    visit::{PageError, PageResult, Visit},
    widgets::{KeyFigure, Texts},
};

/// The most instances that are changed at once.
const MAX_INSTANCES: usize = 100;
/// The most instances that the API returns. More than those may have a part of their address in
/// common.
const FOUND: usize = 1_000;

/// A change of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InstanceAction {
    Enable,
    Disable,
    Drain,
    Weight,
    Metadata,
    /// Only for persistent instances. The client of another one would register it again.
    Remove,
}

impl InstanceAction {
    /// Parses the parameter `action`. An unknown name means `Disable`.
    fn parse(name: &str) -> Self {
        match name {
            "enable" => Self::Enable,
            "drain" => Self::Drain,
            "weight" => Self::Weight,
            "metadata" => Self::Metadata,
            "remove" => Self::Remove,
            _ => Self::Disable,
        }
    }
}

#[derive(Template)]
#[template(path = "changes.html")]
struct ChangesPage<'a> {
    frame: Frame<'a>,
    service: &'a ServiceName,
    change: InstanceAction,
    chosen: Vec<InstanceDetail>,
    readers: SubscriberList,
    callers: Vec<DependencyEntry>,
    figures: Vec<KeyFigure>,
    /// Whether no callable instance would be left.
    leaves_none: bool,
}

/// `GET /console/service/change?namespace=&group=&service=&action=&instance=&instance=…`: asks the
/// visitor to confirm a change, and shows how many callable instances would remain and who calls
/// them. Changes nothing itself.
pub(super) async fn show(visit: &Visit) -> PageResult {
    let service = visit.service();
    let names = service_query(&service);
    let change = InstanceAction::parse(visit.param("action"));
    if !visit.may_change(&service) {
        return Err(PageError::Forbidden);
    }
    let keys: Vec<&str> = visit.all("instance").take(MAX_INSTANCES).collect();
    let addresses: Vec<&str> = keys
        .iter()
        .map(|key| key.rsplit_once('/').map_or(*key, |(address, _)| address))
        .collect();
    let addresses = addresses.join(",");
    let page_size = FOUND.to_string();
    let query = names
        .into_iter()
        .chain([("address", addresses.as_str()), ("pageSize", &page_size)]);
    let (found, readers, dependencies) = tokio::join!(
        visit.ask::<InstancePage>("/roster/v1/services/instances", query),
        visit.ask::<SubscriberList>("/roster/v1/services/subscribers", names),
        visit.ask::<DependencyList>("/roster/v1/services/dependencies", names),
    );
    let InstancePage {
        totals,
        instances: mut chosen,
        ..
    } = found?;
    let readers = readers?;
    chosen.retain(|one| keys.contains(&instance_key(&one.host).as_str()));
    let hosts = chosen.iter().map(|one| &one.host);
    let ready = totals.callable;
    let with_them = ready
        + hosts
            .clone()
            .filter(|host| !host.is_callable() && host.healthy)
            .count();
    let without_them = ready.saturating_sub(hosts.filter(|host| host.is_callable()).count());
    let (title, ready_after) = match change {
        InstanceAction::Enable => (visit.t("enable"), Some(with_them)),
        InstanceAction::Disable => (visit.t("disable"), Some(without_them)),
        InstanceAction::Drain => (visit.t("drain"), Some(without_them)),
        InstanceAction::Remove => (visit.t("remove"), Some(without_them)),
        InstanceAction::Weight => (visit.t("change-weight"), None),
        InstanceAction::Metadata => (visit.t("edit-metadata"), None),
    };
    let mut figures = vec![
        KeyFigure::new(
            visit.t("get-new-list"),
            readers.count as usize,
            "#subscribers",
        ),
        KeyFigure::new(visit.t("ready-before"), ready, ""),
    ];
    figures.extend(ready_after.map(|count| KeyFigure::new(visit.t("ready-after"), count, "")));
    let page = ChangesPage {
        frame: visit.frame(Section::Services, title),
        service: &service,
        change,
        chosen,
        readers,
        callers: dependencies?.callers,
        figures,
        leaves_none: ready_after == Some(0),
    };
    Ok(page.render()?)
}
