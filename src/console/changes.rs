//! The confirmation page for changes of instances, with their effect.

use askama::Template;
use axum::http::StatusCode;
use roster_auth::AuthError;

use crate::{
    dependencies::DependencyRow,
    frame::{Frame, Section, url},
    service::{InstanceListView, InstanceRow, ServiceNames, SubscriberListView},
    visit::{PageError, PageResult, Visit},
};

/// The most instances that are changed at once.
const MAX_INSTANCES: usize = 100;
/// The most instances that the API returns. More than those may have a part of their address in common.
const FOUND: usize = 1_000;

/// A change of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InstanceAction {
    Enable,
    Disable,
    Drain,
    Weight,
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
            "remove" => Self::Remove,
            _ => Self::Disable,
        }
    }
}

#[derive(Template)]
#[template(path = "changes.html")]
struct ChangesPage<'a> {
    frame: Frame<'a>,
    names: ServiceNames<'a>,
    change: InstanceAction,
    back: String,
    chosen: Vec<InstanceRow>,
    readers: SubscriberListView,
    callers: Vec<DependencyRow>,
    ready: usize,
    ready_after: usize,
}

/// `GET /console/service/change?namespace=&group=&service=&action=&instance=&instance=…`: asks the visitor to confirm a
/// change, and shows how many callable instances would remain and who calls them. Changes nothing itself.
pub(super) async fn show(visit: &Visit) -> PageResult {
    let names = ServiceNames::of(visit);
    let change = InstanceAction::parse(visit.param("action"));
    if !visit.may_change(names.namespace, names.group, names.service) {
        let message = AuthError::Denied(visit.user.clone().unwrap_or_default()).to_string();
        return Err(PageError::Api { status: StatusCode::FORBIDDEN, message });
    }
    let keys: Vec<&str> = visit.all("instance").take(MAX_INSTANCES).collect();
    let addresses: Vec<&str> =
        keys.iter().map(|key| key.rsplit_once('/').map_or(*key, |(address, _)| address)).collect();
    let addresses = addresses.join(",");
    let page_size = FOUND.to_string();
    let query = names.query().into_iter().chain([("address", addresses.as_str()), ("pageSize", &page_size)]);
    let (found, readers) =
        tokio::join!(visit.ask::<InstanceListView>("/roster/v1/services/instances", query), names.subscribers(visit));
    let InstanceListView { totals, instances, .. } = found?;
    let readers = readers?;
    let callers = names.dependencies(visit).await?.callers;
    let chosen: Vec<InstanceRow> = instances.into_iter().filter(|it| keys.contains(&it.key().as_str())).collect();
    let ready = totals.callable;
    let callable = chosen.iter().filter(|instance| instance.is_callable()).count();
    let text = visit.text;
    let (title, ready_after) = match change {
        InstanceAction::Enable => {
            (text.enable, ready + chosen.iter().filter(|it| !it.is_callable() && it.healthy).count())
        }
        InstanceAction::Disable => (text.disable, ready.saturating_sub(callable)),
        InstanceAction::Drain => (text.drain, ready.saturating_sub(callable)),
        InstanceAction::Remove => (text.remove, ready.saturating_sub(callable)),
        InstanceAction::Weight => (text.change_weight, ready),
    };
    let page = ChangesPage {
        frame: visit.frame(Section::Services, format!("{title}: {}", names.service)),
        back: url("/console/service", names.query()),
        names,
        change,
        chosen,
        readers,
        callers,
        ready,
        ready_after,
    };
    Ok(page.render()?)
}
